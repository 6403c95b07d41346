package workload

import (
	"fmt"
	"net/http"
	"sync"
	"time"

	"github.com/shepherd-project/shepherd/api/wire"
)

// IngressNodes is how many of the first nodes run the ingress proxy.
const IngressNodes = 2

const ingresses = "/apis/networking.k8s.io/v1/namespaces/" + Namespace + "/ingresses"

// Sites are the hosts that get a certificate from the ACME CA, each into a Secret of its name.
var Sites = []string{"a.example.com", "b.example.com", "c.example.com"}

// ingress returns an Ingress for the Service web. It and its Secret have the name of the host.
func ingress(host, issuer string) string {
	return fmt.Sprintf(`{"metadata":{"name":%[1]q,"annotations":{%[2]q:%[3]q}},"spec":{"ingressClassName":"shepherd","tls":[{"hosts":[%[1]q],"secretName":%[1]q}],
		"rules":[{"host":%[1]q,"http":{"paths":[{"path":"/","pathType":"Prefix","backend":{"service":{"name":"web","port":{"number":80}}}}]}}]}}`, host, wire.AnnotationIssuer, issuer)
}

func (w *Workload) acmeSettings() string {
	return fmt.Sprintf(`{"metadata":{"name":%q},"data":{%q:%q,%q:%[3]q,%[5]q:%[6]q}}`, wire.ACMEConfigMap, wire.ACMEDirectory, w.ACME.URL, wire.ACMEAcceptedTerms, wire.ACMETrust, w.ACME.CA)
}

func (w *Workload) labelIngressNodes() error {
	for _, node := range w.Nodes[:IngressNodes] {
		if err := w.Send(http.MethodPatch, "/api/v1/nodes/"+node, fmt.Sprintf(`{"metadata":{"labels":{%q:""}}}`, wire.LabelIngressRole)); err != nil {
			return err
		}
	}
	return nil
}

// publishSites creates each site at a random time within d.
func (w *Workload) publishSites(requests *sync.WaitGroup, d time.Duration) {
	for _, host := range Sites {
		at := time.Duration(w.rand.Int64N(int64(d)))
		requests.Go(func() {
			time.Sleep(at)
			w.try(http.MethodPost, ingresses, ingress(host, wire.IssuerACME))
		})
	}
}

// finishSites creates those whose request has failed.
func (w *Workload) finishSites() error {
	for _, host := range Sites {
		if err := w.Send(http.MethodPost, ingresses, ingress(host, wire.IssuerACME)); err != nil && !HasCode(err, http.StatusConflict) {
			return err
		}
	}
	return nil
}
