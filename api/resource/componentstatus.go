package resource

import (
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/shepherd-project/shepherd/api/resource/internal/table"
)

// componentStatusKind is the health of the control plane, as older monitors read it. It is not stored.
var componentStatusKind = define(
	Kind{
		GVK: corev1.SchemeGroupVersion.WithKind("ComponentStatus"), Resource: "componentstatuses", Singular: "componentstatus",
		ShortNames: []string{"cs"}, Verbs: []string{"get", "list"}, ReadOnly: "component statuses are read-only",
	},
	func() *corev1.ComponentStatus { return &corev1.ComponentStatus{} },
	func() runtime.Object { return &corev1.ComponentStatusList{} },
	strategy[*corev1.ComponentStatus]{
		columns: []metav1.TableColumnDefinition{
			table.NameColumn,
			table.Column("Status", "string", "Whether the component is healthy."),
			table.Column("Message", "string", "The response of a healthy component."),
			table.Column("Error", "string", "Why the component is unhealthy."),
		},
		row: func(c *corev1.ComponentStatus, _ time.Time) []any {
			if len(c.Conditions) == 0 {
				return []any{c.Name, "Unknown", "", ""}
			}
			health, status := c.Conditions[0], "Unhealthy"
			if health.Status == corev1.ConditionTrue {
				status = "Healthy"
			}
			return []any{c.Name, status, health.Message, health.Error}
		},
	},
)
