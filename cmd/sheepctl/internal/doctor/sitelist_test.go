package doctor

import (
	"encoding/base64"
	"fmt"
	"net/http"
	"net/http/httptest"
	"path"
	"strings"
	"testing"

	"k8s.io/client-go/rest"
	"k8s.io/client-go/util/cert"
)

// The server is of an earlier release, and the user may read little.
func TestSitesOfGateways(t *testing.T) {
	chain, key, err := cert.GenerateSelfSignedCertKey("shop.example.com", nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	listener := func(host, secret string) string {
		return fmt.Sprintf(`{"protocol":"HTTPS","port":443,"hostname":%q,"tls":{"certificateRefs":[{"name":%q}]}}`, host, secret)
	}
	responses := map[string]string{
		"v1": "{}", "ingresses": "{}", "endpointslices": "{}",
		"gateways": `{"items":[{"metadata":{"namespace":"ns","name":"g"},"status":{"addresses":[{"value":"192.0.2.1"}]},"spec":{"listeners":[{"protocol":"TCP"},` +
			listener("shop.example.com", "readable") + "," + listener("wiki.example.com", "forbidden") + `]}}]}`,
		"readable": fmt.Sprintf(`{"apiVersion":"v1","kind":"Secret","data":{"tls.crt":%q,"tls.key":%q}}`, base64.StdEncoding.EncodeToString(chain), base64.StdEncoding.EncodeToString(key)),
	}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, allowed := responses[path.Base(r.URL.Path)]
		w.Header().Set("Content-Type", "application/json")
		if !allowed {
			w.WriteHeader(http.StatusForbidden)
		}
		fmt.Fprint(w, body)
	}))
	defer server.Close()
	report, err := Findings(t.Context(), &rest.Config{Host: server.URL}, "ns")
	if err != nil || len(report.Sites) != 2 || !report.Partial {
		t.Fatalf("got %+v, %v", report, err)
	}
	sites := report.Sites
	if shop := sites[0]; shop.Certificate == nil || !strings.HasPrefix(shop.Certificate.Issuer, "shop.example.com") || shop.Findings != nil {
		t.Errorf("got %+v", shop)
	}
	if wiki := sites[1]; wiki.Certificate != nil || !wiki.HTTPS || wiki.Findings != nil {
		t.Errorf("got %+v", wiki)
	}
}
