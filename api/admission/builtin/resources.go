package builtin

import (
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/shepherd-project/shepherd/api/resource"
)

// completePodResources defaults the pod-level resources of a new pod. The API validates the result
// later; a controller has only had its template validated.
func completePodResources(r *Request) error {
	if pod, ok := r.Object.(*corev1.Pod); ok && r.Operation == Create {
		if errs := resource.CompletePodResources(pod); len(errs) > 0 && r.Controller {
			return forbidden(r.Kind, pod, errs.ToAggregate())
		}
	}
	return nil
}

func (s *Steps) checkResize(r *Request) error {
	pod, ok := r.Object.(*corev1.Pod)
	if !ok || r.Subresource != "resize" {
		return nil
	}
	switch err := resource.CheckResize(s.Decoder, r.View, pod); {
	case resource.Refused(err):
		return forbidden(r.Kind, pod, err)
	case err != nil:
		return apierrors.NewInternalError(err)
	}
	return nil
}
