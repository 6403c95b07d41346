package volumemover

import (
	"slices"
	"strconv"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
)

// template is a pod that a workload would create.
type template struct {
	name string // such as "Deployment web"
	pod  *corev1.Pod
}

// templatesOf returns the templates that use a claim.
func (p *pass) templatesOf(claim *corev1.PersistentVolumeClaim) (found []template) {
	add := func(name string, from *corev1.PodTemplateSpec) {
		meta := metav1.ObjectMeta{Namespace: claim.Namespace, Labels: from.Labels, Annotations: from.Annotations}
		pod := &corev1.Pod{ObjectMeta: meta, Spec: from.Spec}
		if slices.Contains(wire.PersistentClaims(pod), claim.Name) {
			found = append(found, template{name, pod})
		}
	}
	for _, d := range plan.DecodeAll[*appsv1.Deployment](p.World, p.View.List(res.Deployments, claim.Namespace)) {
		add("Deployment "+d.Name, &d.Spec.Template)
	}
	for _, c := range plan.DecodeAll[*batchv1.CronJob](p.World, p.View.List(res.CronJobs, claim.Namespace)) {
		add("CronJob "+c.Name, &c.Spec.JobTemplate.Spec.Template)
	}
	for _, set := range plan.DecodeAll[*appsv1.StatefulSet](p.World, p.View.List(res.StatefulSets, claim.Namespace)) {
		if member := memberWith(set, claim.Name); member != "" {
			add("StatefulSet "+set.Name+", as "+member, memberTemplate(set, member))
		} else {
			add("StatefulSet "+set.Name, &set.Spec.Template)
		}
	}
	return found
}

// memberWith returns the name of the pod for which a StatefulSet creates a claim, or "".
func memberWith(set *appsv1.StatefulSet, claim string) string {
	for i := range set.Spec.VolumeClaimTemplates {
		ordinal, matches := strings.CutPrefix(claim, set.Spec.VolumeClaimTemplates[i].Name+"-"+set.Name+"-")
		if _, err := strconv.ParseUint(ordinal, 10, 32); matches && err == nil {
			return set.Name + "-" + ordinal
		}
	}
	return ""
}

func memberTemplate(set *appsv1.StatefulSet, member string) *corev1.PodTemplateSpec {
	t := set.Spec.Template.DeepCopy()
	for i := range set.Spec.VolumeClaimTemplates {
		name := set.Spec.VolumeClaimTemplates[i].Name
		source := &corev1.PersistentVolumeClaimVolumeSource{ClaimName: name + "-" + member}
		t.Spec.Volumes = slices.DeleteFunc(t.Spec.Volumes, func(v corev1.Volume) bool { return v.Name == name })
		t.Spec.Volumes = append(t.Spec.Volumes, corev1.Volume{
			Name: name, VolumeSource: corev1.VolumeSource{PersistentVolumeClaim: source},
		})
	}
	return t
}
