package connect

import (
	"cmp"
	"fmt"
	"net/http"
	"net/url"
	"strings"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/shepherd-project/shepherd/api/apiserver/internal/authn"
)

// CheckOrigin rejects a cross-origin write or upgrade that a certificate has authenticated. A browser
// adds its user's certificate to the requests of any page. It never adds a token, so the origin of a
// request with one is only that of a dashboard which relays it.
func CheckOrigin(r *http.Request) error {
	if authn.FromContext(r.Context()).UsesToken() {
		return nil
	}
	foreignUpgrade := r.Header.Get("Upgrade") != "" && !mayUpgrade(r)
	if foreignUpgrade || new(http.CrossOriginProtection).Check(r) != nil {
		origin := cmp.Or(r.Header.Get("Origin"), "another server")
		return apierrors.NewForbidden(schema.GroupResource{}, "", fmt.Errorf("cross-origin request from %s is forbidden with a client certificate; use a bearer token", origin))
	}
	return nil
}

// mayUpgrade checks the origin of an upgrade. A browser opens a WebSocket with a GET, which passes the
// usual check. The origin localhost is allowed, because Go's older WebSocket client always sends it.
func mayUpgrade(r *http.Request) bool {
	origin := r.Header.Get("Origin")
	if origin == "" {
		return true
	}
	u, err := url.Parse(origin)
	if err != nil {
		return false
	}
	const defaultPort = ":443" // Java's clients write it in only one of the two headers
	sameHost := strings.EqualFold(strings.TrimSuffix(u.Host, defaultPort), strings.TrimSuffix(r.Host, defaultPort))
	return sameHost || u.Hostname() == "localhost"
}
