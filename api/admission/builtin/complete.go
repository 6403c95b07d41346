package builtin

import (
	"errors"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/fsm"
)

// Complete gives a new object what its service account, its classes and the limits of its
// namespace say. It is idempotent.
func (s *Steps) Complete(r *Request) (err error) {
	if r.Operation != Create {
		return nil
	}
	switch o := r.Object.(type) {
	case *corev1.Pod:
		if err = s.completePod(r, o); s.EvictionGrace > 0 {
			resource.AddDefaultTolerations(o, s.EvictionGrace)
		}
	case *networkingv1.Ingress:
		if err = resource.ChooseIngressClass(s.Decoder, r.View, o); err == nil {
			for _, warning := range resource.WarnOfIngress(r.View, o) {
				r.Warnings = append(r.Warnings, warning+"; the class of the built-in proxy is "+wire.IngressClass)
			}
		}
	case *corev1.PersistentVolumeClaim:
		err = resource.UseClaimLimits(s.Decoder, r.View, o)
	}
	switch {
	case err == nil:
		return nil
	case resource.Refused(err):
		return forbidden(r.Kind, r.Object, err)
	}
	return apierrors.NewInternalError(err)
}

func (s *Steps) completePod(r *Request, pod *corev1.Pod) error {
	if ptr.Deref(pod.Spec.AutomountServiceAccountToken, false) && r.View.Get(resource.PodTokensKey) == nil {
		r.Warnings = append(r.Warnings, "spec.automountServiceAccountToken: ignored: new pods get tokens once all agents are upgraded")
	}
	if err := resource.UseAccount(s.Decoder, r.View, nil, pod); err != nil {
		return err
	}
	if err := resource.UseTopology(s.Decoder, r.View, pod); err != nil {
		return err
	}
	if !r.Controller {
		return resource.UseClasses(s.Decoder, r.View, pod)
	}
	// Templates stored before the classes existed may name the nodes' own runtime without a
	// class, or state their own overhead or priority. They still make pods. Any other missing
	// RuntimeClass is refused: it may mean a sandbox.
	name, overhead := pod.Spec.RuntimeClassName, pod.Spec.Overhead
	class := fsm.Key{Resource: "runtimeclasses.node.k8s.io", Name: ptr.Deref(name, "")}
	if class.Name == "" || class.Name == resource.RuntimeHandler && r.View.Get(class) == nil {
		pod.Spec.RuntimeClassName, pod.Spec.Overhead = nil, nil
		defer func() { pod.Spec.RuntimeClassName, pod.Spec.Overhead = name, overhead }()
	}
	if err := resource.UseClasses(s.Decoder, r.View, pod); !errors.Is(err, resource.ErrPriority) {
		return err
	}
	return nil
}
