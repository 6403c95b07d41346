package world

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/netip"

	"github.com/shepherd-project/shepherd/scripts/sim/internal/plan"
	"github.com/shepherd-project/shepherd/scripts/sim/internal/workload"
)

// startWebhook starts an admission webhook that allows everything. It has a machine of its own, so
// every fault can make it slow, hang or fail.
func (w *world) startWebhook() workload.Service {
	d := w.newDaemon(plan.Webhook, netip.MustParseAddr("10.0.2.1"))
	return workload.Service{URL: d.url(), CA: d.serveHTTPS(http.HandlerFunc(w.review))}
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
