package resource

import (
	"encoding/json"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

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

// Duplicable reports whether a copy may run while the pod still does: its [Ties] have no NoCopy.
func Duplicable(d *Decoder, v *fsm.View, pod *corev1.Pod) (bool, error) {
	ties, err := TiesOf(d, v, pod)
	return ties.NoCopy == "", err
}

// MovableIn returns the pod's Deployment if the pod is Duplicable, and otherwise nil.
func MovableIn(d *Decoder, v *fsm.View, pod *corev1.Pod) (*appsv1.Deployment, error) {
	if ok, err := Duplicable(d, v, pod); !ok {
		return nil, err
	}
	owners, err := ownersOf(d, v, pod)
	return owners.deployment, err
}
