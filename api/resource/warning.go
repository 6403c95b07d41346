package resource

import (
	batchv1 "k8s.io/api/batch/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/shepherd-project/shepherd/api/resource/internal/warning"
)

// Lenient turns errors into warnings. It is for rules of Kubernetes that an earlier release did not
// enforce and that are harmless to break: such manifests keep working.
func Lenient(errs ...*field.Error) []string { return warning.Lenient(errs...) }

// UpdateWarnings returns Lenient warnings about changes of fields that are immutable in Kubernetes.
func UpdateWarnings(new, old runtime.Object) []string { return warning.ForUpdate(new, old) }

// StatusWarnings returns Lenient warnings about a status that a client writes.
func StatusWarnings(obj runtime.Object) []string {
	if job, ok := obj.(*batchv1.Job); ok {
		return warning.Lenient(validateJobStatusStrictly(job)...)
	}
	return warning.ForStatus(obj)
}
