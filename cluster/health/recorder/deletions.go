package recorder

import (
	"cmp"
	"path"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/volume/deletedvolume"
	"github.com/shepherd-project/shepherd/api/wire/operation"
	"github.com/shepherd-project/shepherd/cluster/health/findings"
	"github.com/shepherd-project/shepherd/cluster/health/history"
	"github.com/shepherd-project/shepherd/fsm"
)

// deletedKinds are the resources whose deletion is an event, with their names in subjects. The others come and go
// too often, or follow one of these.
var deletedKinds = map[string]string{
	"deployments.apps": "deployment", "statefulsets.apps": "statefulset", "daemonsets.apps": "daemonset",
	"cronjobs.batch": "cronjob", "jobs.batch": "job", "pods": "pod",
	"configmaps": "configmap", "secrets": "secret", "serviceaccounts": "serviceaccount",
	"persistentvolumeclaims": "pvc", "persistentvolumes": "pv", "nodes": "node",
	"services": "service", "ingresses.networking.k8s.io": "ingress", "networkpolicies.networking.k8s.io": "networkpolicy",
	"gateways.gateway.networking.k8s.io": "gateway", "httproutes.gateway.networking.k8s.io": "httproute",
	"customresourcedefinitions.apiextensions.k8s.io": "crd",
	bindingResource: "rolebinding", grantResource: "clusterrolebinding", roleResource: "role", clusterRoleResource: "clusterrole",
}

// deletionNote returns nil for what is deleted as a routine.
func (c change) deletionNote() (*history.Event, error) {
	if !c.beginsDeletion() {
		return nil, nil
	}
	key := c.op.Key
	obj, err := decodeAs[metav1.Object](c.view.Get(key))
	if err != nil {
		return nil, err
	}
	runsForOwner := (key.Resource == "pods" || key.Resource == "jobs.batch") && metav1.GetControllerOfNoCopy(obj) != nil
	isHelmRecord := key.Resource == "secrets" && strings.HasPrefix(key.Name, "sh.helm.release.")
	if runsForOwner || isHelmRecord || obj.GetLabels()[operation.LabelDrill] != "" {
		return nil, nil
	}
	e := c.blankNote(history.Deletion, key.Namespace+"."+c.op.UID, path.Join(deletedKinds[key.Resource], key.Namespace, key.Name))
	e.Resource, e.Namespace, e.Name = key.Resource, key.Namespace, key.Name
	e.Message = "it was deleted"
	return &e, nil
}

// erasureNote records that a deleted claim's volume goes before its time, and without a user's request. It is a note
// about the claim, so that the claim's namespace sees it.
func (c change) erasureNote() (*history.Event, error) {
	isEmptyVolume := c.node != "" && !c.needsSpace
	if c.user != "" || isEmptyVolume || !c.beginsDeletion() {
		return nil, nil
	}
	v, err := decodeAs[*corev1.PersistentVolume](c.view.Get(c.op.Key))
	if err != nil || !deletedvolume.Is(v) {
		return nil, err
	}
	// The controller's clock may be a little ahead.
	if c.node == "" && c.now.Sub(deletedvolume.Since(v)) > deletedvolume.Retention-time.Minute {
		return nil, nil
	}
	claim := v.Spec.ClaimRef
	e := c.blankNote(history.Deletion, claim.Namespace+"."+c.op.UID, path.Join("pvc", claim.Namespace, claim.Name))
	e.Resource, e.Namespace, e.Name, e.Status = "persistentvolumeclaims", claim.Namespace, claim.Name, findings.Warning
	e.Message = "its kept volume " + v.Name + " was given up before its time"
	if c.node != "" {
		e.Message = "its kept volume " + v.Name + " was erased early, because the disk of node " + c.node + " needed the space"
	}
	return &e, nil
}

// surplusByNamespace first drops the oldest notes of the namespace that has the most. So a tenant cannot push out
// those of another.
func surplusByNamespace(view *fsm.View, kind history.Kind) []fsm.Op {
	notes := slices.SortedFunc(view.List(noteResource, string(kind)), newestFirst)
	newer := map[*fsm.Object]int{} // how many notes of its namespace are newer
	counts := map[string]int{}
	for _, o := range notes {
		namespace, _, _ := strings.Cut(o.Key.Name, ".")
		newer[o] = counts[namespace]
		counts[namespace]++
	}
	slices.SortStableFunc(notes, func(a, b *fsm.Object) int { return cmp.Compare(newer[a], newer[b]) })
	return beyondLimit(view, notes, 0)
}
