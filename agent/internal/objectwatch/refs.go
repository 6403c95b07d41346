package objectwatch

import (
	"cmp"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/utils/ptr"
)

// rootCA is the ConfigMap that nearly every pod mounts. It changes too rarely to be worth a watch
// per namespace and node.
const rootCA = "kube-root-ca.crt"

// ref names a Secret or a ConfigMap.
type ref struct{ resource, namespace, name string }

func (r ref) String() string { return r.resource + "/" + r.namespace + "/" + r.name }

// Follows reports whether a volume shows an object that is worth a watch.
func Follows(v *corev1.Volume) bool { return len(refsOf("", v)) > 0 }

func refsOf(namespace string, v *corev1.Volume) (refs []ref) {
	configMap := func(name string) {
		if name != rootCA {
			refs = append(refs, ref{"configmaps", namespace, name})
		}
	}
	secret := func(name string) { refs = append(refs, ref{"secrets", namespace, name}) }
	switch {
	case v.ConfigMap != nil:
		configMap(v.ConfigMap.Name)
	case v.Secret != nil:
		secret(v.Secret.SecretName)
	case v.Projected != nil:
		for _, s := range v.Projected.Sources {
			if s.ConfigMap != nil {
				configMap(s.ConfigMap.Name)
			} else if s.Secret != nil {
				secret(s.Secret.Name)
			}
		}
	}
	return refs
}

// users maps each object to the UIDs of the pods that mount it.
func users(pods map[string]*corev1.Pod) map[ref][]string {
	out := map[ref][]string{}
	for uid, pod := range pods {
		for i := range pod.Spec.Volumes {
			for _, r := range refsOf(pod.Namespace, &pod.Spec.Volumes[i]) {
				out[r] = append(out[r], uid)
			}
		}
	}
	return out
}

// inTurns sorts objects round-robin by namespace, so that no namespace takes all watches.
func inTurns(refs []ref) []ref {
	slices.SortFunc(refs, func(a, b ref) int { return cmp.Compare(a.String(), b.String()) })
	turn, taken := map[ref]int{}, map[string]int{}
	for _, r := range refs {
		turn[r] = taken[r.namespace]
		taken[r.namespace]++
	}
	slices.SortStableFunc(refs, func(a, b ref) int { return turn[a] - turn[b] })
	return refs
}

func isImmutable(obj runtime.Object) bool {
	switch o := obj.(type) {
	case *corev1.Secret:
		return ptr.Deref(o.Immutable, false)
	case *corev1.ConfigMap:
		return ptr.Deref(o.Immutable, false)
	}
	return false
}
