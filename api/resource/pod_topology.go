package resource

import (
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/fsm"
)

// CopyTopologyLabels gives a pod the zone and the region of the node that it is being bound to.
//
// The pod of a controller keeps such a label from its template. The controller's selector may require that value, and
// the controller would then replace each pod as soon as it is bound.
func CopyTopologyLabels(pod *corev1.Pod, node *corev1.Node) {
	for _, key := range []string{corev1.LabelTopologyZone, corev1.LabelTopologyRegion} {
		value, known := node.Labels[key]
		_, labeled := pod.Labels[key]
		fromTemplate := labeled && metav1.GetControllerOfNoCopy(pod) != nil
		if known && !fromTemplate {
			metav1.SetMetaDataLabel(&pod.ObjectMeta, key, value)
		}
	}
}

// UseTopology is CopyTopologyLabels for the node that the pod names, if that exists.
func UseTopology(d *Decoder, v *fsm.View, pod *corev1.Pod) error {
	if pod.Spec.NodeName == "" {
		return nil
	}
	node, found, err := Get[*corev1.Node](d, v, "nodes", "", pod.Spec.NodeName)
	if found && err == nil {
		CopyTopologyLabels(pod, node)
	}
	return err
}
