package builtin

import (
	discoveryv1 "k8s.io/api/discovery/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/wire"
)

// markHandWritten keeps a client from passing off its own endpoints as those of the endpoints
// controller, which the ingress proxy trusts. It runs after webhooks, which could remove the mark.
func markHandWritten(r *Request) {
	slice, ok := r.Object.(*discoveryv1.EndpointSlice)
	if !ok || r.Controller || slice.Labels[discoveryv1.LabelManagedBy] != wire.EndpointsManager {
		return
	}
	if old, ok := r.Old.(*discoveryv1.EndpointSlice); ok && old.Labels[discoveryv1.LabelManagedBy] == wire.EndpointsManager &&
		!metav1.HasAnnotation(old.ObjectMeta, wire.AnnotationHandWritten) &&
		apiequality.Semantic.DeepEqual(old.Endpoints, slice.Endpoints) && apiequality.Semantic.DeepEqual(old.Ports, slice.Ports) {
		return
	}
	metav1.SetMetaDataAnnotation(&slice.ObjectMeta, wire.AnnotationHandWritten, "true")
}
