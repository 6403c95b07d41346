package plan

import (
	"fmt"
	"slices"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/resource"
)

func TestControllersOwnWhatTheyChange(t *testing.T) {
	const applied = `{"f:spec":{"f:paused":{},"f:replicas":{}}}`
	const scaled = `kube-controller-manager/scale {"f:spec":{"f:replicas":{}}}`
	tracked := metav1.ObjectMeta{ManagedFields: []metav1.ManagedFieldsEntry{{Manager: "helm", Operation: "Apply", FieldsV1: metav1.NewFieldsV1(applied)}}}
	installed := metav1.ObjectMeta{Labels: map[string]string{resource.LabelManagedBy: "Helm"}}
	scale := func(d *appsv1.Deployment) { *d.Spec.Replicas += 2; BumpGeneration(d) }
	annotate := func(d *appsv1.Deployment) { d.Annotations = map[string]string{"a": "b"} }
	for name, c := range map[string]struct {
		meta   metav1.ObjectMeta
		change func(*appsv1.Deployment)
		want   []string
	}{
		"scale":              {tracked, scale, []string{`helm/ {"f:spec":{"f:paused":{}}}`, scaled}},
		"annotate":           {tracked, annotate, []string{"helm/ " + applied, `kube-controller-manager/ {"f:metadata":{"f:annotations":{"f:a":{}}}}`}},
		"status":             {tracked, func(d *appsv1.Deployment) { d.Status.Replicas++ }, []string{"helm/ " + applied}},
		"scale installed":    {installed, scale, []string{scaled}},
		"annotate installed": {installed, annotate, nil},
		"scale untracked":    {metav1.ObjectMeta{}, scale, nil},
	} {
		d := &appsv1.Deployment{ObjectMeta: c.meta, Spec: appsv1.DeploymentSpec{Replicas: new(int32(1)), Paused: true}}
		d.Namespace, d.Name, d.UID, d.ResourceVersion = "default", "web", "uid", "1"
		for range 2 {
			old := d.DeepCopy()
			c.change(d)
			if err := (&Change{}).Update(old, d).Err; err != nil {
				t.Fatal(err)
			}
		}
		var got []string
		for _, e := range d.ManagedFields {
			got = append(got, fmt.Sprintf("%s/%s %s", e.Manager, e.Subresource, e.FieldsV1.GetRawBytes()))
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestOwnershipCostsARolloutNothing(t *testing.T) {
	meta := metav1.ObjectMeta{ManagedFields: []metav1.ManagedFieldsEntry{{Manager: "helm"}}}
	for _, pair := range [][2]Object{
		{&corev1.Pod{ObjectMeta: meta}, &corev1.Pod{ObjectMeta: meta, Spec: corev1.PodSpec{NodeName: "n"}}},
		{&appsv1.Deployment{ObjectMeta: meta}, &appsv1.Deployment{ObjectMeta: meta, Status: appsv1.DeploymentStatus{Replicas: 1}}},
	} {
		if n := testing.AllocsPerRun(100, func() {
			if err := updateManagedFields(pair[0], pair[1]); err != nil {
				t.Fatal(err)
			}
		}); n > 0 {
			t.Errorf("%T: %v allocations", pair[0], n)
		}
	}
}
