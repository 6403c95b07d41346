package autoscaler

import (
	"context"
	"fmt"
	"net/url"
	"strings"
	"testing"
	"time"

	autoscalingv2 "k8s.io/api/autoscaling/v2"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"sigs.k8s.io/yaml"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
)

// testAdapter responds to one URL with items. Without items, it hangs.
type testAdapter struct {
	url, items string
}

func (a testAdapter) Get(ctx context.Context, gv schema.GroupVersion, path string, query url.Values, into any) error {
	if got := gv.String() + "/" + path + "?" + query.Encode(); got != a.url {
		return fmt.Errorf("unexpected request for %s", got)
	}
	if a.items == "" {
		<-ctx.Done()
		return ctx.Err()
	}
	return yaml.Unmarshal([]byte("items: "+a.items), into)
}

func TestAutoscalerFollowsAdapters(t *testing.T) {
	const (
		custom   = "custom.metrics.k8s.io/v1beta2/namespaces/default/"
		pods     = `{type: Pods, pods: {metric: {name: rate}, target: {type: AverageValue, averageValue: 100m}}}`
		podsURL  = custom + "pods/*/rate?labelSelector=app%3Dweb"
		queue    = `{type: External, external: {metric: {name: Queue, selector: {matchLabels: {q: a}}}, target: {type: AverageValue, averageValue: 10}}}`
		queueURL = "external.metrics.k8s.io/v1beta1/namespaces/default/queue?labelSelector=q%3Da"
		object   = `{type: Object, object: {metric: {name: hits}, target: {type: Value, value: 1k}, describedObject: `
	)
	for _, tt := range []struct {
		metric, url, items string
		want               int32
		says               string
	}{
		{pods, podsURL, `[{POD0, value: 100m}, {POD1, value: 200m}, {describedObject: {name: other}, value: 9}]`, 3, "150m/100m"},
		{pods, podsURL, `[{POD0, value: 150m}]`, 2, "150m/100m"},
		{pods, podsURL, `[{POD0, value: 0}, {POD1, value: 0}]`, 1, "0/100m"},
		{queue, queueURL, `[{value: 30}, {value: 11}]`, 5, "20500m/10 (avg)"},
		{queue, queueURL, `[{value: 21}]`, 2, "ValidMetricFound"},
		{queue, queueURL, `[{value: -5}]`, 1, "ValidMetricFound"},
		{queue, queueURL, `[{value: "1e400"}]`, 6, "ScaleUpLimit"},
		{queue, queueURL, `[]`, 2, "no values"},
		{queue, queueURL, `[{}]`, 2, "FailedGetExternalMetric"},
		{queue, queueURL, ``, 2, "did not respond within 5s"},
		{object + `{apiVersion: networking.k8s.io/v1, kind: Ingress, name: in}}}`, custom + "ingresses.networking.k8s.io/in/hits?", `[{value: 2k}]`, 4, "2k/1k"},
		{object + `{apiVersion: v1, kind: Namespace, name: other}}}`, custom + "metrics/hits?", `[{value: 400}]`, 1, "400/1k"},
		{object + `{apiVersion: v1, kind: Nothing, name: a}}}`, "", "", 2, "no matches for kind"},
	} {
		scalingTest(t, 2, func(h *autoscalingv2.HorizontalPodAutoscaler) {
			h.Spec.Metrics = nil
			if err := yaml.Unmarshal([]byte("{behavior: {scaleDown: {stabilizationWindowSeconds: 0}}, metrics: ["+tt.metric+"]}"), &h.Spec); err != nil {
				t.Error(err)
			}
		}, func(s *scaling) {
			for i, pod := range s.ActivePods("default") {
				tt.items = strings.ReplaceAll(tt.items, fmt.Sprint("POD", i), "describedObject: {name: "+pod.Name+"}")
			}
			sources := Sources{Adapter: testAdapter{url: tt.url, items: tt.items}, Index: s.Index, Logger: plantest.QuietLogger()}
			s.Plan(func(w *plan.World) (*plan.Plan, error) {
				sources.gather(context.Background(), w)
				return s.state.plan(w)
			})
			hpa := plantest.Read(s.Cluster, s.hpa)
			shown := fmt.Sprint(resource.ForObject(hpa).Row(hpa, time.Now()), hpa.Status.Conditions)
			if got := *plantest.Read(s.Cluster, s.deployment).Spec.Replicas; got != tt.want || !strings.Contains(shown, tt.says) {
				s.T.Errorf("%s with %s: %d replicas, want %d and %q in %s", tt.metric, tt.items, got, tt.want, tt.says, shown)
			}
		})
	}
}
