package scheduling

import (
	"encoding/json"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

// annotationRollouts on an unscheduled pod holds its rolloutWaits as JSON, while there are any.
const annotationRollouts = "shepherd.io/awaited-rollouts"

// reservation is what the scheduler holds for a pod that it cannot bind yet. The zero value holds nothing.
type reservation struct {
	node     string
	rollouts rolloutWaits
}

// rolloutWaits says, by a victim's UID, since when a displacing pod has waited for a rollout to replace that victim.
type rolloutWaits map[types.UID]metav1.Time

// rolloutWaitsOf returns the waits that a pod has recorded. If they cannot be read it returns none, so they begin again.
func rolloutWaitsOf(pod *corev1.Pod) rolloutWaits {
	var waits rolloutWaits
	if json.Unmarshal([]byte(pod.Annotations[annotationRollouts]), &waits) != nil {
		return nil
	}
	return waits
}

// writeTo replaces the pod's reservation, and reports whether that has changed the pod.
func (r reservation) writeTo(pod *corev1.Pod) (changed bool) {
	changed = pod.Status.NominatedNodeName != r.node
	pod.Status.NominatedNodeName = r.node
	before := pod.Annotations[annotationRollouts]
	if len(r.rollouts) == 0 {
		delete(pod.Annotations, annotationRollouts)
	} else {
		text, _ := json.Marshal(r.rollouts) // strings and times always encode
		metav1.SetMetaDataAnnotation(&pod.ObjectMeta, annotationRollouts, string(text))
	}
	return changed || pod.Annotations[annotationRollouts] != before
}
