package succession

import (
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/podtask"
)

// Workload decodes what this package needs of a Deployment, StatefulSet, DaemonSet or CronJob.
type Workload struct {
	// Kind is in lower case. The caller sets it.
	Kind     string            `json:"-"`
	Metadata metav1.ObjectMeta `json:"metadata"`
	Spec     struct {
		Replicas    *int                   `json:"replicas"`
		Template    corev1.PodTemplateSpec `json:"template"`
		JobTemplate struct {
			Spec struct {
				Template corev1.PodTemplateSpec `json:"template"`
			} `json:"spec"`
		} `json:"jobTemplate"`
	} `json:"spec"`
	Status struct {
		Desired int `json:"desiredNumberScheduled"`
	} `json:"status"`
}

// Kinds are those of Workload, with the API group and version of each.
var Kinds = map[string]string{"deployment": "apps/v1", "statefulset": "apps/v1", "daemonset": "apps/v1", "cronjob": "batch/v1"}

// Name is such as "deployment shop/web".
func (w *Workload) Name() string { return w.Kind + " " + w.Metadata.Namespace + "/" + w.Metadata.Name }

// Repin returns a merge patch that names the successors in place of the old nodes. It is nil if the
// pod template names none of them.
func (w *Workload) Repin(successors map[string]string) map[string]any {
	spec, path := &w.Spec.Template.Spec, "spec.template.spec"
	if w.Kind == "cronjob" {
		spec, path = &w.Spec.JobTemplate.Spec.Template.Spec, "spec.jobTemplate."+path
	}
	patch := repin(spec.DeepCopy(), successors)
	if len(patch) == 0 {
		return nil
	}
	for _, field := range slices.Backward(strings.Split(path, ".")) {
		patch = map[string]any{field: patch}
	}
	return patch
}

// Owns reports whether a pod is one of the workload's that are not meant to end.
func (w *Workload) Owns(pod corev1.Pod) bool { return workloadOf(&pod) == w.Name() }

// NamesOldNode reports whether a pod names a node that has a successor.
func NamesOldNode(spec *corev1.PodSpec, successors map[string]string) bool {
	return len(repin(spec.DeepCopy(), successors)) > 0
}

// repin changes the spec, and returns the fields that it has changed.
func repin(spec *corev1.PodSpec, successors map[string]string) map[string]any {
	changed := map[string]any{}
	rename := func(name *string) bool {
		next := successors[*name]
		if next == "" || next == *name {
			return false
		}
		*name = next
		return true
	}
	if rename(&spec.NodeName) {
		changed["nodeName"] = spec.NodeName
	}
	if name := spec.NodeSelector[corev1.LabelHostname]; rename(&name) {
		spec.NodeSelector[corev1.LabelHostname], changed["nodeSelector"] = name, spec.NodeSelector
	}
	if spec.Affinity == nil || spec.Affinity.NodeAffinity == nil {
		return changed
	}
	var terms []corev1.NodeSelectorTerm
	affinity := spec.Affinity.NodeAffinity
	if required := affinity.RequiredDuringSchedulingIgnoredDuringExecution; required != nil {
		terms = slices.Clone(required.NodeSelectorTerms)
	}
	for _, preferred := range affinity.PreferredDuringSchedulingIgnoredDuringExecution {
		terms = append(terms, preferred.Preference)
	}
	for _, term := range terms {
		for _, r := range slices.Concat(term.MatchExpressions, term.MatchFields) {
			for i := range r.Values { // the copies share them
				if (r.Key == corev1.LabelHostname || r.Key == metav1.ObjectNameField) && rename(&r.Values[i]) {
					changed["affinity"] = map[string]any{"nodeAffinity": affinity}
				}
			}
		}
	}
	return changed
}

// Recreated is a pod without a controller for the successor of its node. It is nil for a pod that may
// end, because running a task a second time can do harm.
func Recreated(old *corev1.Pod, successors map[string]string) *corev1.Pod {
	if metav1.GetControllerOf(old) != nil || podtask.MayEnd(&old.Spec) || !wire.PodActive(old) {
		return nil
	}
	pod := &corev1.Pod{
		TypeMeta:   metav1.TypeMeta{APIVersion: "v1", Kind: "Pod"},
		ObjectMeta: metav1.ObjectMeta{Namespace: old.Namespace, Name: old.Name, Labels: old.Labels, Annotations: old.Annotations, OwnerReferences: old.OwnerReferences},
		Spec:       *old.Spec.DeepCopy(),
	}
	pod.Spec.EphemeralContainers = nil
	repin(&pod.Spec, successors)
	return pod
}
