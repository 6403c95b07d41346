package scheduling

import (
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/podutil"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
	"github.com/shepherd-project/shepherd/controllers/internal/volumeutil"
	"github.com/shepherd-project/shepherd/fsm"
)

// untriedPods is the key of the waiting pods without those that were found to fit nowhere.
var untriedPods = fsm.Key{Resource: res.Pods}

// affects retries all pending pods only after a change that can free capacity. They are planned
// together, so the capacity goes to the one with the highest priority.
func affects(i *plan.Impact) {
	if i.Key.Resource != res.Pods {
		if !addStorageUsers(i) {
			i.Add(plan.Everything)
		}
		return
	}
	pods := plan.Versions[*corev1.Pod](i)
	switch {
	case i.Deleted:
		i.Add(plan.Everything)
	case len(pods) < 2:
		i.Add(untriedPods)
		if i.Index().Has(i.Key, index.Unscheduled) && !i.Index().Has(i.Key, index.Untried) {
			i.Add(plan.Everything)
		}
	case pods[0].Status.NominatedNodeName == "" && pods[1].Spec.NodeName == "" && (pods[1].Status.NominatedNodeName == "" || awaitsVolume(pods[1])),
		awaitsVolume(pods[0]) && pods[0].Status.NominatedNodeName == pods[1].Spec.NodeName:
		i.Add(i.Key) // no capacity has become free
	case pods[0].Spec.NodeName == "" && pods[1].Spec.NodeName != "" && pods[0].Status.NominatedNodeName == "":
		i.Add(untriedPods)
	case pods[0].Spec.NodeName == "", pods[0].Generation != pods[1].Generation, i.Prev.Deleting != i.Object.Deleting,
		podutil.Finished(pods[0]) != podutil.Finished(pods[1]), !maps.Equal(pods[0].Labels, pods[1].Labels), resource.RequestsChanged(pods[0], pods[1]):
		i.Add(plan.Everything)
	}
}

// addStorageUsers adds the waiting pods of a claim that has changed, or whose volume has. It
// reports false for any change that may help other pods, too.
func addStorageUsers(i *plan.Impact) bool {
	users := func(claim fsm.Key) { i.AddAll(i.Index().Find(index.Uses(res.Pods, claim), index.Unscheduled)) }
	switch i.Key.Resource {
	case res.Claims:
		users(i.Key)
	case res.Volumes:
		for _, v := range plan.Versions[*corev1.PersistentVolume](i) {
			if ref := v.Spec.ClaimRef; ref != nil {
				users(fsm.Key{Resource: res.Claims, Namespace: ref.Namespace, Name: ref.Name})
			} else if i.Index().Has(i.Key, index.FreeVolumes) && volumeutil.WaitsForConsumer(volumeutil.LookupClass(i.World, v.Spec.StorageClassName)) {
				return false
			}
		}
	case res.Nodes:
		return i.Index().Count(index.Unscheduled, 1) > 0 && onlyVolumesChanged(plan.Versions[*corev1.Node](i))
	case res.Attachments:
	default:
		return false
	}
	return !i.Deleted
}

// onlyVolumesChanged reports whether an update of a Node is one of those that each attach and
// detach brings, and leaves alone what the scheduler's filters read.
func onlyVolumesChanged(versions []*corev1.Node) bool {
	if len(versions) < 2 {
		return false
	}
	a, b := versions[0], versions[1]
	if slices.Equal(a.Status.VolumesInUse, b.Status.VolumesInUse) && slices.Equal(a.Status.VolumesAttached, b.Status.VolumesAttached) {
		return false
	}
	rest := b.Status
	rest.VolumesInUse, rest.VolumesAttached = a.Status.VolumesInUse, a.Status.VolumesAttached
	return plan.SameBytes(&a.Status, &rest) && plan.SameBytes(&a.Spec, &b.Spec) && maps.Equal(a.Labels, b.Labels)
}
