package workload

import (
	"encoding/json"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/wire"
)

// details are further fields of a Controller. They stand apart, because its Spec and Status are released
// as unnamed types, which cannot grow.
type details struct {
	Metadata struct{ Annotations map[string]string }
	Spec     struct {
		Paused                  bool
		ProgressDeadlineSeconds int32
		Schedule                string
		TimeZone                *string
		ConcurrencyPolicy       batchv1.ConcurrencyPolicy
		ServiceName             string
		Template                template
		JobTemplate             struct{ Spec struct{ Template template } }
	}
	Status struct {
		LastScheduleTime, LastSuccessfulTime, CompletionTime time.Time
	}
}

type template struct {
	Spec struct {
		NodeName, ServiceAccountName string
		Containers                   hosts
	}
}

// UnmarshalJSON implements json.Unmarshaler.
func (c *Controller) UnmarshalJSON(text []byte) error {
	type exported Controller
	if err := json.Unmarshal(text, (*exported)(c)); err != nil {
		return err
	}
	err := json.Unmarshal(text, &c.details)
	delete(c.details.Metadata.Annotations, corev1.LastAppliedConfigAnnotation) // it is as large as the object
	return err
}

// KeepsPodsInPlace reports whether a controller names its pods' node, or asks that they are not moved.
func KeepsPodsInPlace(c *Controller) bool {
	return c.details.Spec.Template.Spec.NodeName != "" || c.details.Metadata.Annotations[wire.AnnotationRebalance] == "false"
}
