package world

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"time"

	"github.com/shepherd-project/shepherd/scripts/sim/internal/plan"
	"github.com/shepherd-project/shepherd/scripts/sim/internal/workload"
)

// startWebhook starts an admission webhook that allows everything. It has a machine of its own, so
// every fault can make it slow, hang or fail.
func (w *world) startWebhook() workload.Webhook {
	at := netip.MustParseAddrPort("10.0.2.1:443")
	public, private, err := ed25519.GenerateKey(rand.Reader)
	must(err)
	template := &x509.Certificate{IPAddresses: []net.IP{at.Addr().AsSlice()}, NotBefore: time.Now().AddDate(-10, 0, 0), NotAfter: time.Now().AddDate(10, 0, 0)}
	der, err := x509.CreateCertificate(rand.Reader, template, template, public, private)
	must(err)
	d := w.newDaemon(plan.Webhook, at.Addr())
	d.main = func() error {
		listener, err := tls.Listen("tcp", at.String(), &tls.Config{Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: private}}})
		if err != nil {
			return err
		}
		return (&http.Server{Handler: http.HandlerFunc(w.review), ErrorLog: w.logger(plan.Webhook).StandardLogger(nil)}).Serve(listener)
	}
	d.start()
	return workload.Webhook{URL: "https://" + at.String(), CA: pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})}
}

func (w *world) review(out http.ResponseWriter, r *http.Request) {
	var review struct{ Request struct{ UID string } }
	if err := json.NewDecoder(r.Body).Decode(&review); err != nil {
		http.Error(out, err.Error(), http.StatusBadRequest)
		return
	}
	w.trace.Count("webhook reviews")
	out.Header().Set("Content-Type", "application/json")
	fmt.Fprintf(out, `{"apiVersion":"admission.k8s.io/v1","kind":"AdmissionReview","response":{"uid":%q,"allowed":true}}`, review.Request.UID)
}
