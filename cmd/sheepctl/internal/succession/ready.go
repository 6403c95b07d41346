package succession

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/podtask"
)

// Readiness compares the ready pods of one workload with those that it had before.
type Readiness struct {
	Workload    string // such as "deployment shop/web"
	Ready, Want int
	// Why is about one pod that is not ready.
	Why string
	// Claims are the persistent claims of its pods that are not ready, as "namespace/name".
	Claims []string
}

// Compare judges each workload that had ready pods before. It wants no more of them than the workload
// asks for now. A restored state calls pods ready that run nowhere, so only those count that are believed.
func Compare(before, now []corev1.Pod, workloads []Workload, believed func(*corev1.Pod) bool) (all []Readiness) {
	byName := map[string]*Readiness{}
	for i := range before {
		if name := workloadOf(&before[i]); name != "" && resource.Healthy(&before[i]) {
			byName[name] = cmp.Or(byName[name], &Readiness{Workload: name})
			byName[name].Want++
		}
	}
	for i := range now {
		pod := &now[i]
		switch r := byName[workloadOf(pod)]; {
		case r == nil:
		case resource.Healthy(pod) && believed(pod):
			r.Ready++
		case wire.PodActive(pod):
			r.Why = cmp.Or(r.Why, fmt.Sprintf("pod %s %s", pod.Name, whyNotReady(pod)))
			for _, claim := range wire.PersistentClaims(pod) {
				r.Claims = append(r.Claims, pod.Namespace+"/"+claim)
			}
		}
	}
	desired := map[string]int{}
	for _, w := range workloads {
		desired[w.Name()] = w.Status.Desired
		if w.Spec.Replicas != nil {
			desired[w.Name()] = *w.Spec.Replicas
		}
	}
	for _, name := range slices.Sorted(maps.Keys(byName)) {
		r := byName[name]
		if kind, _, _ := strings.Cut(name, " "); Kinds[kind] != "" {
			r.Want = min(r.Want, desired[name])
		}
		r.Ready = min(r.Ready, r.Want) // a surplus pod may not have ended yet
		if r.Want > 0 {
			all = append(all, *r)
		}
	}
	return all
}

// StrandedBy reports whether a pod is down only because a lost node has its local volume.
// The pod may still be on that node, or wait for a node after an eviction.
func StrandedBy(node string, pod *corev1.Pod, volumes []corev1.PersistentVolume) bool {
	waits := func(s corev1.ContainerStatus) bool { return s.State.Running == nil }
	failedBefore := slices.ContainsFunc(pod.Status.ContainerStatuses, waits)
	if failedBefore || cmp.Or(pod.Spec.NodeName, node) != node {
		return false
	}
	return slices.ContainsFunc(volumes, func(v corev1.PersistentVolume) bool {
		ref := v.Spec.ClaimRef
		if ref == nil || ref.Namespace != pod.Namespace || !resource.IsLocalData(&v) || resource.NodeOfVolume(&v) != node {
			return false
		}
		if v.Status.Phase == corev1.VolumeReleased { // it was that of an earlier claim with the name
			return false
		}
		return slices.Contains(wire.PersistentClaims(pod), ref.Name) // an ephemeral volume is not brought back
	})
}

// workloadOf is "" for a pod that is meant to end.
func workloadOf(pod *corev1.Pod) string {
	owner, hash := metav1.GetControllerOf(pod), pod.Labels[appsv1.DefaultDeploymentUniqueLabelKey]
	switch {
	case pod.Spec.RestartPolicy != corev1.RestartPolicyAlways, owner == nil && podtask.MayEnd(&pod.Spec):
		return ""
	case owner == nil:
		return "pod " + pod.Namespace + "/" + pod.Name
	case owner.Kind == "ReplicaSet" && hash != "":
		return "deployment " + pod.Namespace + "/" + strings.TrimSuffix(owner.Name, "-"+hash)
	case !strings.HasPrefix(owner.APIVersion, "apps/") && Kinds[strings.ToLower(owner.Kind)] != "": // an operator's kind of the same name
		return owner.Kind + " " + pod.Namespace + "/" + owner.Name
	}
	return strings.ToLower(owner.Kind) + " " + pod.Namespace + "/" + owner.Name
}

func whyNotReady(pod *corev1.Pod) string {
	if resource.Healthy(pod) {
		return "is not confirmed by node " + pod.Spec.NodeName
	}
	for _, c := range pod.Status.Conditions {
		if c.Type == corev1.PodScheduled && c.Status == corev1.ConditionFalse {
			return "has no node: " + c.Message
		}
	}
	for _, s := range slices.Concat(pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses) {
		if w := s.State.Waiting; w != nil {
			return strings.TrimSuffix("waits: "+w.Reason+": "+w.Message, ": ")
		}
	}
	return "is not ready"
}
