package publish

import (
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"github.com/shepherd-project/shepherd/api/ingress"
	"github.com/shepherd-project/shepherd/api/wire"
)

// clusterWithSites serves the default ACME settings, and a certificate's record for each host.
func clusterWithSites(t *testing.T, hosts ...string) kubernetes.Interface {
	var records corev1.SecretList
	for _, host := range hosts {
		status := `{"namespace":"default","issuer":"acme","secret":"` + host + `-tls","hosts":["` + host + `"]}`
		records.Items = append(records.Items, corev1.Secret{Data: map[string][]byte{wire.CertificateStatusKey: []byte(status)}})
	}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var body any = corev1.ConfigMap{Data: map[string]string{wire.ACMEAcceptedTerms: wire.DefaultACMEDirectory}}
		if strings.HasSuffix(r.URL.Path, "/secrets") {
			body = records
		}
		w.Header().Set("Content-Type", "application/json")
		if err := json.NewEncoder(w).Encode(body); err != nil {
			t.Error(err)
		}
	}))
	t.Cleanup(server.Close)
	return kubernetes.NewForConfigOrDie(&rest.Config{Host: server.URL})
}

func TestAnotherCAChangesOtherSitesOnlyOnRequest(t *testing.T) {
	const site, staging = "shop.example.com", "https://staging.invalid/directory"
	both := []string{site, "wiki.example.com"}
	for name, c := range map[string]struct {
		acme              ACME
		sites             []string
		consent           bool
		ownCA, asked, err bool
	}{
		"the only site":    {acme: ACME{Directory: staging}, sites: both[:1]},
		"one of two":       {acme: ACME{Directory: staging}, sites: both, ownCA: true},
		"back again":       {acme: ACME{Directory: wire.DefaultACMEDirectory}, sites: both},
		"without the flag": {sites: both, ownCA: true},
		"all":              {acme: ACME{Directory: staging, AllSites: true}, sites: both, consent: true, asked: true},
		"all, declined":    {acme: ACME{Directory: staging, AllSites: true}, sites: both, asked: true, err: true},
	} {
		var question string
		p := &Publisher{Options: Options{Namespace: "default", Service: "web", Host: site, ACME: c.acme}, Client: clusterWithSites(t, c.sites...), Progress: io.Discard,
			Confirm: func(q string) bool { question = q; return c.consent }}
		in := p.ingress(nil, 80)
		in.Annotations[ingress.AnnotationACME] = "earlier"
		err := p.chooseCA(t.Context(), in)
		ownCA, asked := in.Annotations[ingress.AnnotationACME] != "", strings.Contains(question, "1 other sites (wiki.example.com)")
		if declined := err != nil && strings.Contains(err.Error(), "nothing was changed"); ownCA != c.ownCA || asked != c.asked || declined != c.err || !declined && err != nil {
			t.Errorf("%s: own CA = %v, question = %q, error = %v", name, ownCA, question, err)
		}
	}
}
