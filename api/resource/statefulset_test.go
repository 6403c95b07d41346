package resource

import (
	"fmt"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apiresource "k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/shepherd-project/shepherd/api/resource/internal/podspec"
	"github.com/shepherd-project/shepherd/api/resource/internal/volumespec"
)

// TestClaimsOfOnePodAreBounded checks the limit on claim templates. Each pod gets all of its claims at
// once, so ten thousand templates and five hundred pods would be five million objects.
func TestClaimsOfOnePodAreBounded(t *testing.T) {
	spec := corev1.PersistentVolumeClaimSpec{AccessModes: []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce},
		Resources: corev1.VolumeResourceRequirements{Requests: corev1.ResourceList{corev1.ResourceStorage: apiresource.MustParse("1Gi")}}}
	volumespec.DefaultClaim(&spec)
	set := &appsv1.StatefulSet{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "db"}}
	var volumes []corev1.Volume
	check := func(want int) {
		t.Helper()
		template := &corev1.PodTemplateSpec{Spec: corev1.PodSpec{Containers: []corev1.Container{{Name: "db", Image: "db:1"}}, Volumes: volumes}}
		podspec.Default(&template.Spec)
		ofPod := podspec.ValidateTemplate(template, specPath)
		for _, errs := range []field.ErrorList{ofPod, validateClaimTemplates(set)} {
			if len(errs) != want || want > 0 && errs[0].Type != field.ErrorTypeTooMany {
				t.Errorf("with %d: %d errors, want %d: %.200v", len(volumes), len(errs), want, errs)
			}
		}
	}
	for i := range podspec.MaxClaims + 1 {
		if i == podspec.MaxClaims {
			check(0)
		}
		name := fmt.Sprint("v", i)
		set.Spec.VolumeClaimTemplates = append(set.Spec.VolumeClaimTemplates, corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: spec})
		volumes = append(volumes, corev1.Volume{Name: name, VolumeSource: corev1.VolumeSource{Ephemeral: &corev1.EphemeralVolumeSource{
			VolumeClaimTemplate: &corev1.PersistentVolumeClaimTemplate{Spec: spec}}}})
	}
	check(1)
}
