package world

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"net/http"
	"net/netip"
	"slices"
	"strings"

	"github.com/mholt/acmez/v3/acme"
	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/scripts/sim/internal/acmeserver"
	"github.com/shepherd-project/shepherd/scripts/sim/internal/plan"
	"github.com/shepherd-project/shepherd/scripts/sim/internal/workload"
)

// delaying are the faults that can keep a server's request from the CA for seconds, and deliver it then.
var delaying = []plan.Kind{plan.Unplug, plan.Cut, plan.Delay, plan.Freeze, plan.Stall, plan.SlowDisk, plan.Hang}

func ingressAddresses() (list []netip.Addr) {
	for i := range workload.IngressNodes {
		list = append(list, nodeAddress(i))
	}
	return list
}

// hostsFile resolves the sites to the ingress nodes.
func hostsFile() (text string) {
	for _, ip := range ingressAddresses() {
		text += fmt.Sprintln(ip, strings.Join(workload.Sites, " "))
	}
	return text
}

// startACME starts the CA on a machine of its own.
func (w *world) startACME() workload.Service {
	d := w.newDaemon(plan.ACME, netip.MustParseAddr("10.0.2.3"))
	var err error
	w.acme, err = acmeserver.New(acmeserver.Config{URL: d.url(), Proxies: ingressAddresses(), Gate: &d.gate, Trace: w.trace})
	must(err)
	service := workload.Service{URL: w.acme.Directory(), CA: d.serveHTTPS(w.acme)}
	// The ACME library fetches a directory under a global lock, which a killed server would keep. So its cache is filled here.
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(service.CA)
	client := &acme.Client{Directory: service.URL, HTTPClient: &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}, DisableKeepAlives: true}}}
	w.await("the CA is up", func() error {
		_, err := client.GetDirectory(context.Background())
		return err
	})
	return service
}

// mayDelayOrders tells the CA of a fault that begins on a machine.
func (w *world) mayDelayOrders(f plan.Fault, name string) {
	if w.acme != nil && slices.Contains(delaying, f.Kind) && (name == plan.ACME || w.serversByName[name] != nil) {
		w.acme.MayDelay()
	}
}

// certified returns nil if the Secret of each site has a valid certificate.
func (w *world) certified() error {
	for _, host := range workload.Sites {
		text, err := w.request(w.anyServer(), http.MethodGet, "/api/v1/namespaces/"+workload.Namespace+"/secrets/"+host, "")
		if err != nil {
			return err
		}
		var secret corev1.Secret
		must(json.Unmarshal(text, &secret))
		if err := w.acme.Verify(host, secret.Data[corev1.TLSCertKey], secret.Data[corev1.TLSPrivateKeyKey]); err != nil {
			return fmt.Errorf("%s: %w", host, err)
		}
	}
	return nil
}
