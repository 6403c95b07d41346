package resource

import (
	"encoding/json"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/fsm"
)

// Move is the value of [wire.AnnotationMove], as JSON. While a move is in flight, the pod's
// ReplicaSet has one more pod, so that the new one is available before this one stops.
type Move struct {
	// Pod is the UID of the pod. A copy of the annotation, as in a template, means nothing.
	Pod    types.UID  `json:"pod"`
	Reason MoveReason `json:"reason"`
	// Time is when the move began, or when it failed.
	Time metav1.Time `json:"time"`
	// Failure is why the move was given up, or "".
	Failure string `json:"failure,omitempty"`
	// Attempt counts the moves of this workload that were tried in a row, from 1.
	Attempt int `json:"attempt,omitempty"`
}

// MoveReason says who has begun a move, and so who deletes the pod.
type MoveReason string

const (
	// MoveRebalance is a move for a better spread. The ReplicaSet deletes the pod.
	MoveRebalance MoveReason = "Rebalance"
	// MoveDrain is a move off a cordoned node. The client's next eviction deletes the pod.
	MoveDrain MoveReason = "Drain"
	// MoveSurplus marks a pod that its ReplicaSet deletes because another one has its place already.
	MoveSurplus MoveReason = "Surplus"
)

// MoveOf returns the pod's latest move, or the zero value if it has none that can be read.
func MoveOf(pod *corev1.Pod) Move {
	text := pod.Annotations[wire.AnnotationMove]
	if text == "" {
		return Move{}
	}
	var m Move
	if err := json.Unmarshal([]byte(text), &m); err != nil || m.Pod != pod.UID {
		return Move{}
	}
	return m
}

// InFlight reports whether the pod waits for its replacement.
func (m Move) InFlight() bool {
	return m.Failure == "" && (m.Reason == MoveRebalance || m.Reason == MoveDrain)
}

// WithMove returns a copy of the pod that has the move.
func WithMove(pod *corev1.Pod, m Move) *corev1.Pod {
	m.Pod = pod.UID
	text, _ := json.Marshal(m) // strings, a number and a time always encode
	marked := pod.DeepCopy()
	metav1.SetMetaDataAnnotation(&marked.ObjectMeta, wire.AnnotationMove, string(text))
	return marked
}

// Duplicable reports whether a replacement may run while the pod still does. That is false for a
// fenced pod, and for one with a volume that allows a single writer.
func Duplicable(d *Decoder, v *fsm.View, pod *corev1.Pod) (bool, error) {
	if FenceAfter(pod) > 0 {
		return false, nil
	}
	for i := range pod.Spec.Volumes {
		switch s := &pod.Spec.Volumes[i]; {
		case s.PersistentVolumeClaim != nil:
			claim, found, err := Get[*corev1.PersistentVolumeClaim](d, v, persistentVolumeClaimKind.GroupResource(), pod.Namespace, s.PersistentVolumeClaim.ClaimName)
			if err != nil || !found || singleWriter(claim.Spec.AccessModes) {
				return false, err
			}
		case s.Ephemeral != nil && s.Ephemeral.VolumeClaimTemplate != nil && singleWriter(s.Ephemeral.VolumeClaimTemplate.Spec.AccessModes),
			s.CSI != nil && !ptr.Deref(s.CSI.ReadOnly, false):
			return false, nil
		}
	}
	return true, nil
}

func singleWriter(modes []corev1.PersistentVolumeAccessMode) bool {
	return !slices.Contains(modes, corev1.ReadWriteMany) &&
		(slices.Contains(modes, corev1.ReadWriteOnce) || slices.Contains(modes, corev1.ReadWriteOncePod))
}

// MovableIn returns the pod's Deployment if the pod may be moved, and otherwise nil. The pod must be
// Duplicable and free to run on another node, and the strategy must allow a surge.
func MovableIn(d *Decoder, v *fsm.View, pod *corev1.Pod) (*appsv1.Deployment, error) {
	set, found, err := liveController[*appsv1.ReplicaSet](d, v, replicaSetKind, pod)
	if !found || set.Spec.Template.Spec.NodeName != "" {
		return nil, err
	}
	deployment, found, err := liveController[*appsv1.Deployment](d, v, deploymentKind, set)
	if !found || !allowsSurge(deployment) {
		return nil, err
	}
	if ok, err := Duplicable(d, v, pod); !ok {
		return nil, err
	}
	return deployment, nil
}

// liveController returns the controller of an object, if it is of that kind and not being deleted.
func liveController[T *appsv1.ReplicaSet | *appsv1.Deployment](d *Decoder, v *fsm.View, k *Kind, obj metav1.Object) (owner T, found bool, err error) {
	ref := metav1.GetControllerOfNoCopy(obj)
	if ref == nil {
		return nil, false, nil
	}
	stored := v.Get(k.Key(obj.GetNamespace(), ref.Name))
	if stored == nil || stored.UID != string(ref.UID) || stored.Deleting {
		return nil, false, nil
	}
	decoded, err := d.Decode(stored)
	owner, found = any(decoded).(T)
	return owner, found, err
}

func allowsSurge(d *appsv1.Deployment) bool {
	replicas, rolling := int(ptr.Deref(d.Spec.Replicas, 1)), d.Spec.Strategy.RollingUpdate
	if replicas == 0 || d.Spec.Strategy.Type == appsv1.RecreateDeploymentStrategyType {
		return false
	}
	if rolling == nil || rolling.MaxSurge == nil {
		return true // the default is 25%, rounded up
	}
	surge, err := intstr.GetScaledValueFromIntOrPercent(rolling.MaxSurge, replicas, true)
	return err == nil && surge > 0
}
