package resource

import (
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	metricsv1beta1 "k8s.io/metrics/pkg/apis/metrics/v1beta1"

	"github.com/shepherd-project/shepherd/api/resource/internal/table"
)

// NodeMetrics and PodMetrics are the resource metrics API, for kubectl top. They are not in All,
// because they are not stored: agents measure them on request.
var (
	NodeMetrics = defineNodeMetrics(metricsv1beta1.SchemeGroupVersion)
	PodMetrics  = definePodMetrics(metricsv1beta1.SchemeGroupVersion)
)

// metricsV1 has the same fields and protobuf tags as v1beta1, so both versions share the Go types.
var metricsV1 = schema.GroupVersion{Group: metricsv1beta1.GroupName, Version: "v1"}

// IsMetricsAPI reports whether gv is a built-in version of the resource metrics API.
func IsMetricsAPI(gv schema.GroupVersion) bool {
	return gv == metricsV1 || gv == metricsv1beta1.SchemeGroupVersion
}

func defineNodeMetrics(gv schema.GroupVersion) *Kind {
	return define(
		Kind{
			GVK: gv.WithKind("NodeMetrics"), Resource: "nodes", Singular: "nodemetrics",
			Verbs: []string{"get", "list"}, ReadOnly: metricsReadOnly,
		},
		func() *metricsv1beta1.NodeMetrics { return &metricsv1beta1.NodeMetrics{} },
		func() runtime.Object { return &metricsv1beta1.NodeMetricsList{} },
		strategy[*metricsv1beta1.NodeMetrics]{
			columns: usageColumns,
			row: func(m *metricsv1beta1.NodeMetrics, _ time.Time) []any {
				return append([]any{m.Name}, usageCells(m.Usage, m.Window)...)
			},
		},
	)
}

func definePodMetrics(gv schema.GroupVersion) *Kind {
	return define(
		Kind{
			GVK: gv.WithKind("PodMetrics"), Resource: "pods", Singular: "podmetrics",
			Namespaced: true, Verbs: []string{"get", "list"}, ReadOnly: metricsReadOnly,
		},
		func() *metricsv1beta1.PodMetrics { return &metricsv1beta1.PodMetrics{} },
		func() runtime.Object { return &metricsv1beta1.PodMetricsList{} },
		strategy[*metricsv1beta1.PodMetrics]{
			columns: usageColumns,
			row: func(m *metricsv1beta1.PodMetrics, _ time.Time) []any {
				all := corev1.ResourceList{}
				for _, c := range m.Containers {
					for name, more := range c.Usage {
						sum := all[name]
						sum.Add(more)
						all[name] = sum
					}
				}
				return append([]any{m.Name}, usageCells(all, m.Window)...)
			},
		},
	)
}

const metricsReadOnly = "metrics are read-only"

var usageColumns = []metav1.TableColumnDefinition{
	table.NameColumn,
	table.Column("CPU", "string", "Average CPU usage."),
	table.Column("Memory", "string", "Memory working set."),
	table.Column("Window", "string", "Measurement window."),
}

func usageCells(used corev1.ResourceList, window metav1.Duration) []any {
	return []any{used.Cpu().String(), used.Memory().String(), window.Duration.String()}
}
