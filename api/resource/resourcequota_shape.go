package resource

import (
	"math"

	corev1 "k8s.io/api/core/v1"
	apiresource "k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/shepherd-project/shepherd/api/resource/internal/podusage"
)

// Units converts a quantity to a whole number: millicores of CPU, and base units of everything else.
// Sums of them are exact up to 2^53.
func Units(name corev1.ResourceName, quantity apiresource.Quantity) float64 {
	if name == corev1.ResourceCPU {
		return math.Round(quantity.AsApproximateFloat64() * 1000)
	}
	return math.Ceil(quantity.AsApproximateFloat64())
}

// UsageShape reduces an object to the fields that decide its quota usage and its requests on a node.
// Equal shapes have equal ids. The shape shares memory with obj. It is nil for kinds that quotas only
// count.
func UsageShape(obj runtime.Object) (shape runtime.Object, id string) {
	var encoded []byte // the generated encoders of these kinds do not fail
	switch o := obj.(type) {
	case *corev1.Pod:
		pod := podusage.Shape(o)
		encoded, _ = pod.Marshal()
		shape = pod
	case *corev1.Service:
		s := &corev1.Service{Spec: corev1.ServiceSpec{Type: o.Spec.Type, Ports: make([]corev1.ServicePort, serviceCount(corev1.ResourceServicesNodePorts, o))}}
		encoded, _ = s.Marshal()
		shape = s
	case *corev1.PersistentVolumeClaim:
		c := &corev1.PersistentVolumeClaim{Spec: corev1.PersistentVolumeClaimSpec{StorageClassName: new(ClassOfClaim(o)), Resources: o.Spec.Resources}}
		c.Spec.VolumeAttributesClassName, c.Status.AllocatedResources = o.Spec.VolumeAttributesClassName, o.Status.AllocatedResources
		c.Status.CurrentVolumeAttributesClassName, c.Status.ModifyVolumeStatus = o.Status.CurrentVolumeAttributesClassName, o.Status.ModifyVolumeStatus
		encoded, _ = c.Marshal()
		shape = c
	}
	return shape, string(encoded)
}
