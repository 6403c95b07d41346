package builtin

import (
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/wire"
)

// checkImages refuses a pod that newly names an image of another namespace. The pod's node would not start it either.
func checkImages(r *Request) error {
	pod, isPod := r.Object.(*corev1.Pod)
	if !isPod {
		return nil
	}
	old, exists := r.Old.(*corev1.Pod)
	for image := range wire.ImagesOf(&pod.Spec) {
		owner, reserved := wire.ImageOwner(image)
		if !reserved || owner == pod.Namespace {
			continue
		}
		if !exists || !slices.Contains(slices.Collect(wire.ImagesOf(&old.Spec)), image) {
			const text = "image %.300q is not of namespace %s, whose images begin with %s/%[2]s/: " +
				"import it with `sheepctl image import -n %[2]s FILE`"
			return forbidden(r.Kind, pod, fmt.Errorf(text, image, pod.Namespace, wire.LocalRegistry))
		}
	}
	return nil
}
