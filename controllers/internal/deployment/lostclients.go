package deployment

import (
	"encoding/json"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/config"
	"github.com/shepherd-project/shepherd/controllers/internal/endpointslice"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/podutil"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
	"github.com/shepherd-project/shepherd/fsm"
)

// LostClientsController returns the controller that writes wire.AnnotationAwaitedClients, because agents do not
// watch the pods of other nodes. It is in this package to share the rule for early replacements.
//
// The annotation lists the pods that stay, so a pod that was removed needs no record.
func LostClientsController(c *config.Config) plan.Controller {
	return plan.Controller{
		Name:          "lost clients",
		Period:        c.ReplicationPeriod,
		Kinds:         []string{res.Nodes, res.Pods},
		Affects:       affectsLostClients,
		Sweeps:        []string{res.Nodes},
		SkipAdmission: true,
		Plan:          planLostClients,
	}
}

func affectsLostClients(i *plan.Impact) {
	if i.Key.Resource == res.Nodes {
		i.Add(i.Key)
		return
	}
	for _, pod := range plan.Versions[*corev1.Pod](i) {
		if pod.Spec.NodeName != "" {
			i.Add(fsm.Key{Resource: res.Nodes, Name: pod.Spec.NodeName})
		}
	}
}

func planLostClients(w *plan.World) (*plan.Plan, error) {
	r := &pass{World: w, plan: &plan.Plan{}}
	for node := range plan.Each[*corev1.Node](w, r.plan, res.Nodes) {
		want, err := r.awaitedClients(node)
		if err != nil {
			return nil, err
		}
		if node.Annotations[wire.AnnotationAwaitedClients] == want {
			continue
		}
		updated := node.DeepCopy()
		delete(updated.Annotations, wire.AnnotationAwaitedClients)
		if want != "" {
			metav1.SetMetaDataAnnotation(&updated.ObjectMeta, wire.AnnotationAwaitedClients, want)
		}
		r.plan.Add((&plan.Change{}).Update(node, updated))
	}
	return r.plan, w.Err
}

// awaitedClients returns the node's annotation, or "" if it gets none.
func (r *pass) awaitedClients(node *corev1.Node) (string, error) {
	unheard := wire.NodeCondition(node, corev1.NodeReady).Status == corev1.ConditionUnknown
	if !unheard && wire.VerdictOf(node) != wire.Lost {
		return "", nil
	}
	addresses := []string{}
	for _, pod := range plan.Find[*corev1.Pod](r.World, index.OnNode(node.Name)) {
		if !r.isGivenUp(pod) {
			addresses = append(addresses, endpointslice.PodAddresses(pod)...)
		}
	}
	slices.Sort(addresses)
	text, err := json.Marshal(slices.Compact(addresses))
	return string(text), err
}

// isGivenUp reports whether a pod of a silent node may lose its sessions, and with them its locks.
func (r *pass) isGivenUp(pod *corev1.Pod) bool {
	if podutil.Finished(pod) {
		return true
	}
	if resource.FenceAfter(pod) > 0 {
		return false // it is marked as deleted while its lease lasts, and removed afterwards
	}
	if pod.DeletionTimestamp != nil {
		return true
	}
	replicated := r.ControllerIn(res.ReplicaSets, pod) != nil || r.ControllerIn(res.ReplicationControllers, pod) != nil
	return replicated && r.replacedEarly(pod)
}
