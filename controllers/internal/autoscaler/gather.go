package autoscaler

import (
	"context"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
	"golang.org/x/sync/errgroup"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	apiresource "k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	apiregistrationv1 "k8s.io/kube-aggregator/pkg/apis/apiregistration/v1"
	"k8s.io/kube-aggregator/pkg/apis/apiregistration/v1/helper"

	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
	"github.com/shepherd-project/shepherd/fsm"
)

const (
	customMetrics, externalMetrics = "custom.metrics.k8s.io", "external.metrics.k8s.io"
	// metricsTimeout limits all queries of a pass together.
	metricsTimeout = 5 * time.Second
	// maxQueries is how many queries one adapter gets at a time.
	maxQueries = 32
)

// metricQuery is a request to a metrics adapter. Autoscalers with the same one share its result.
type metricQuery struct {
	api                                schema.GroupVersion
	path                               string
	labelSelector, metricLabelSelector string
}

// metricResult has the fields that all versions of both metrics APIs share.
type metricResult struct {
	Items []struct {
		DescribedObject struct{ Name string }
		Value           *apiresource.Quantity
	}
	err error
}

func isFromAdapter(m *autoscalingv2.MetricSpec) bool {
	return m.Pods != nil || m.Object != nil || m.External != nil
}

// query builds the request for a metric. It never leaves the autoscaler's namespace.
func (a *autoscaler) query(m *autoscalingv2.MetricSpec) (q metricQuery, err error) {
	q.api, q.path = schema.GroupVersion{Group: customMetrics, Version: "v1beta2"}, "namespaces/"+a.current.Namespace+"/"
	if !isAvailable(a.World, "v1beta2."+customMetrics) && a.View.Get(fsm.Key{Resource: res.APIServices, Name: "v1beta1." + customMetrics}) != nil {
		q.api.Version = "v1beta1"
	}
	switch {
	case m.External != nil:
		q.api = schema.GroupVersion{Group: externalMetrics, Version: "v1beta1"}
		q.path += strings.ToLower(m.External.Metric.Name) // it stands in the place of a resource
		q.labelSelector, err = selectorText(m.External.Metric.Selector)
	case m.Pods != nil:
		scale, err := a.kind.Scale.Get(a.target)
		if err != nil {
			return q, err
		}
		q.path += "pods/*/" + m.Pods.Metric.Name
		q.labelSelector = scale.Status.Selector
		q.metricLabelSelector, err = selectorText(m.Pods.Metric.Selector)
		return q, err
	default:
		ref := m.Object.DescribedObject
		gk := schema.FromAPIVersionAndKind(ref.APIVersion, ref.Kind).GroupKind()
		switch kind := a.Decoder.Kinds(a.View).ByGroupKind(gk); {
		case kind == nil:
			return q, fmt.Errorf("no matches for kind %q in group %q", gk.Kind, gk.Group)
		case kind.GroupResource() == res.Namespaces:
			q.path += "metrics/" + m.Object.Metric.Name
		default:
			q.path += kind.GroupResource() + "/" + ref.Name + "/" + m.Object.Metric.Name
		}
		q.metricLabelSelector, err = selectorText(m.Object.Metric.Selector)
	}
	return q, err
}

func isAvailable(w *plan.World, apiService string) bool {
	s := plan.Lookup[*apiregistrationv1.APIService](w, res.APIServices, "", apiService)
	return s != nil && helper.IsAPIServiceConditionTrue(s, apiregistrationv1.Available)
}

func selectorText(s *metav1.LabelSelector) (string, error) {
	selector, err := metav1.LabelSelectorAsSelector(s)
	if err != nil {
		return "", fmt.Errorf("invalid metric selector: %w", err)
	}
	return selector.String(), nil
}

// Sources is where the controller gets its metrics.
type Sources struct {
	// Usage asks the agents of some nodes for the resource usage of their pods. It may be nil.
	Usage   func(ctx context.Context, nodes []string) (map[string]*wire.Usage, error)
	Adapter Adapter // may be nil
	Index   *index.Index
	Logger  hclog.Logger
}

// Adapter serves the custom and external metrics APIs.
type Adapter interface {
	// Get decodes the JSON at a path below a group version.
	Get(ctx context.Context, gv schema.GroupVersion, path string, query url.Values, into any) error
}

// measurements are the metrics of one pass.
type measurements struct {
	usage   map[string]*wire.Usage // by node; a node that did not respond is missing
	metrics map[metricQuery]*metricResult
}

// gather queries agents and metrics adapters concurrently.
func (s Sources) gather(ctx context.Context, w *plan.World) {
	var adapters sync.WaitGroup
	defer adapters.Wait()
	var results map[metricQuery]*metricResult
	if s.Adapter != nil {
		results = metricQueries(w)
		for _, group := range []string{customMetrics, externalMetrics} {
			adapters.Go(func() { queryAdapter(ctx, s.Adapter, group, results) })
		}
	}
	w.Gathered = measurements{usage: s.gatherUsage(ctx, w), metrics: results}
}

// metricQueries returns an empty result for each query. The planner meets the same errors, and
// reports them.
func metricQueries(w *plan.World) map[metricQuery]*metricResult {
	results := map[metricQuery]*metricResult{}
	all, _ := listAutoscalers(w)
	for _, a := range all {
		for i := range a.current.Spec.Metrics {
			if m := &a.current.Spec.Metrics[i]; a.missing == nil && !a.paused() && isFromAdapter(m) {
				if q, err := a.query(m); err == nil {
					results[q] = &metricResult{}
				}
			}
		}
	}
	return results
}

// queryAdapter fills in the results of one API group. The map's random order keeps slow queries
// from starving the same others in every pass.
func queryAdapter(ctx context.Context, adapter Adapter, group string, results map[metricQuery]*metricResult) {
	ctx, cancel := context.WithTimeout(ctx, metricsTimeout)
	defer cancel()
	var queries errgroup.Group
	queries.SetLimit(maxQueries)
	for q, result := range results {
		if q.api.Group != group {
			continue
		}
		values := url.Values{"labelSelector": {q.labelSelector}, "metricLabelSelector": {q.metricLabelSelector}}
		maps.DeleteFunc(values, func(_ string, v []string) bool { return v[0] == "" })
		queries.Go(func() error {
			if result.err = adapter.Get(ctx, q.api, q.path, values, result); result.err != nil && ctx.Err() != nil {
				result.err = fmt.Errorf("%s did not respond within %v", group, metricsTimeout)
			}
			return nil
		})
	}
	_ = queries.Wait() // the errors are in the results
}

// gatherUsage queries the agents of the nodes that run pods of autoscalers. A node that does not
// respond is omitted, and the planner treats its pods conservatively.
func (s Sources) gatherUsage(ctx context.Context, w *plan.World) map[string]*wire.Usage {
	all, err := listAutoscalers(w.At(s.Index.Current()))
	if err != nil || s.Usage == nil {
		return nil // the planner finds the same error
	}
	nodes, seen := map[string]bool{}, map[types.UID]bool{}
	for _, a := range all {
		if a.target == nil || seen[a.target.GetUID()] {
			continue
		}
		seen[a.target.GetUID()] = true
		for _, pod := range a.pods {
			if pod.Status.Phase == corev1.PodRunning {
				nodes[pod.Spec.NodeName] = true
			}
		}
	}
	if len(nodes) == 0 {
		return nil
	}
	usage, err := s.Usage(ctx, slices.Sorted(maps.Keys(nodes)))
	if err != nil && ctx.Err() == nil {
		s.Logger.Debug("resource metrics of some nodes are unavailable", "error", err)
	}
	return usage
}
