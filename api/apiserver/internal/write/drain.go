package write

import (
	"fmt"
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/volume/replica"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/fsm"
)

// failedMoveValidity is how long after a failed move the pod is evicted without a replacement. A
// later drain tries again.
const failedMoveValidity = time.Minute

// awaitsReplacement reports whether an eviction has to wait for a new pod: the node is cordoned, and
// the pod's Deployment has no available pod on any node that is not.
//
// The wait is the 429 with which a budget refuses, so every client that drains retries. A refused
// eviction deletes nothing, then or later.
func (w *write) awaitsReplacement(v *fsm.View, pod *corev1.Pod, now metav1.Time) (bool, error) {
	if !resource.Healthy(pod) || w.h.cfg.Index.Current().IsUnreachable(pod.Spec.NodeName) {
		return false, nil
	}
	if m := resource.MoveOf(pod); m.Reason == resource.MoveDrain && m.Failure != "" && now.Sub(m.Time.Time).Abs() < failedMoveValidity {
		return false, nil
	}
	if cordoned, err := w.cordoned(v, pod.Spec.NodeName); !cordoned {
		return false, err
	}
	d, err := resource.MovableIn(w.h.cfg.Decoder, v, pod)
	if d == nil {
		return false, err
	}
	budgets, err := w.h.cfg.Index.Current().BudgetsOf(w.h.cfg.Decoder, pod)
	if err != nil || slices.ContainsFunc(budgets, forbidsEvictions) {
		return false, err
	}
	available, err := w.availableElsewhere(v, d, now)
	return !available, err
}

// warnOfWait tells whoever drains a node that the pod's successor will wait for that node.
func (w *write) warnOfWait(v *fsm.View, pod *corev1.Pod) error {
	ties, err := resource.TiesOf(w.h.cfg.Decoder, v, pod)
	if ties.DataNode == "" || ties.DataNode != pod.Spec.NodeName {
		return err
	}
	cordoned, err := w.cordoned(v, ties.DataNode)
	if cordoned {
		w.warn(fmt.Sprintf("the successor of pod %s/%s will wait until node %s is uncordoned, because %s", pod.Namespace, pod.Name, ties.DataNode, ties.Stay))
	}
	return err
}

// checkReplicas refuses an eviction from a cordoned node while only that node can serve one of the pod's
// replicated volumes. The pod's successor could run nowhere.
func (w *write) checkReplicas(v *fsm.View, pod *corev1.Pod) error {
	x := w.h.cfg.Index.Current()
	if x.Count(index.Replicated, 1) == 0 || pod.Status.Phase != corev1.PodRunning || pod.DeletionTimestamp != nil || x.IsUnreachable(pod.Spec.NodeName) {
		return nil
	}
	if cordoned, err := w.cordoned(v, pod.Spec.NodeName); !cordoned {
		return err
	}
	for _, name := range wire.PersistentClaims(pod) {
		claim := fsm.Key{Resource: "persistentvolumeclaims", Namespace: pod.Namespace, Name: name}
		for stored := range x.Find(index.Uses("persistentvolumes", claim), index.Replicated) {
			obj, err := w.h.cfg.Decoder.Decode(stored)
			if err != nil {
				return err
			}
			volume := obj.(*corev1.PersistentVolume)
			if r, err := replica.Of(volume); err == nil && volume.Status.Phase == corev1.VolumeBound && r.Needs(pod.Spec.NodeName) {
				return refuseEviction(fmt.Sprintf("Cannot evict pod yet: the copy of its claim %s on node %s is not up to date. "+
					"Retry, or delete the pod to stop it now.", name, r.Peer(pod.Spec.NodeName).Node))
			}
		}
	}
	return nil
}

// forbidsEvictions reports whether a budget is the idiom for "do not evict without asking me". An
// additional pod would get around it.
func forbidsEvictions(b *policyv1.PodDisruptionBudget) bool {
	n := b.Spec.MaxUnavailable
	return n != nil && (*n == intstr.FromInt32(0) || *n == intstr.FromString("0%"))
}

func (w *write) cordoned(v *fsm.View, name string) (bool, error) {
	node, found, err := resource.Get[*corev1.Node](w.h.cfg.Decoder, v, "nodes", "", name)
	return found && node.Spec.Unschedulable, err
}

// availableElsewhere reports whether the Deployment has an available pod on a reachable node that is
// not cordoned.
func (w *write) availableElsewhere(v *fsm.View, d *appsv1.Deployment, now metav1.Time) (bool, error) {
	x := w.h.cfg.Index.Current()
	for set := range x.Find(index.OwnedBy(string(d.UID))) {
		for stored := range x.Find(index.OwnedBy(set.UID)) {
			if stored.Key.Resource != "pods" || stored.Key.Namespace != d.Namespace {
				continue
			}
			obj, err := w.h.cfg.Decoder.Decode(stored)
			if err != nil {
				return false, err
			}
			pod := obj.(*corev1.Pod)
			if !resource.Healthy(pod) || x.IsUnreachable(pod.Spec.NodeName) || !readyFor(pod, d.Spec.MinReadySeconds, now) {
				continue
			}
			if cordoned, err := w.cordoned(v, pod.Spec.NodeName); err != nil || !cordoned {
				return err == nil, err
			}
		}
	}
	return false, nil
}

// readyFor reports whether a pod has been Ready for so many seconds. If its node's clock is far
// ahead, the move's timeout ends the wait.
func readyFor(pod *corev1.Pod, seconds int32, now metav1.Time) bool {
	return seconds <= 0 || slices.ContainsFunc(pod.Status.Conditions, func(c corev1.PodCondition) bool {
		return c.Type == corev1.PodReady && now.Sub(c.LastTransitionTime.Time) >= time.Duration(seconds)*time.Second
	})
}

// beginMove plans the mark for which the pod's ReplicaSet starts another pod. It takes over a move of
// the rebalancer, which would check the spread and not the cordon.
func (w *write) beginMove(v *fsm.View, live *fsm.Object, pod *corev1.Pod, now metav1.Time) (*plan, error) {
	if m := resource.MoveOf(pod); m.InFlight() && m.Reason == resource.MoveDrain {
		return nil, errAwaitingReplacement()
	}
	return w.commit(v, live, resource.WithMove(pod, resource.Move{Reason: resource.MoveDrain, Time: now}), nil)
}

func errAwaitingReplacement() error {
	return refuseEviction("Cannot evict pod yet: its Deployment has no other available pod, so a replacement starts first. " +
		"Retry, or delete the pod to stop it now.")
}
