package controllers

import (
	"context"
	"fmt"
	"net/url"
	"strings"
	"testing"
	"time"

	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	flowcontrolv1 "k8s.io/api/flowcontrol/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	apiregistrationv1 "k8s.io/kube-aggregator/pkg/apis/apiregistration/v1"
	"sigs.k8s.io/yaml"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/fsm"
)

func (c *testCluster) allowExtensions() {
	if c.store.View().Get(fsm.LevelKey) == nil {
		c.must((&change{}).op(fsm.Op{Verb: fsm.Create, Key: fsm.LevelKey, UID: "level", Data: fsm.LevelData(fsm.LevelExtensions)}))
	}
}

func TestAPIServiceConditions(t *testing.T) {
	bubble(t, func(t *testing.T, c *testCluster) {
		probed := probeResults{}
		planner := func() plannerFunc { return gathering(probed, (&apiServiceState{}).plan) }
		if c.settleNew(planner); c.store.View().Count(resAPIServices, "") > 0 {
			t.Fatal("APIServices were created before all servers know them")
		}
		c.allowExtensions()
		named := func(name string) *apiregistrationv1.APIService {
			version, group, _ := strings.Cut(name, ".")
			return &apiregistrationv1.APIService{ObjectMeta: metav1.ObjectMeta{Name: name},
				Spec: apiregistrationv1.APIServiceSpec{Group: group, Version: version, GroupPriorityMinimum: 1, VersionPriority: 1}}
		}
		remote, stale := named("v1.example.com"), named("v1.gone.example.com")
		remote.Spec.Service, stale.Labels = &apiregistrationv1.ServiceReference{Namespace: "default", Name: "api"}, map[string]string{labelAutoManaged: "true"}
		remote, stale = create(c, remote), create(c, stale)
		c.settleNew(planner)
		if !c.exists(named("v1.apps")) || !c.exists(named("v1.")) || c.exists(named("v1beta1.metrics.k8s.io")) || c.exists(stale) {
			t.Error("wrong set of local APIServices")
		}
		if got := read(c, remote).Status.Conditions; len(got) > 0 {
			t.Errorf("a condition without a probe: %v", got)
		}
		for _, status := range []apiregistrationv1.ConditionStatus{"True", "False", "True"} {
			probed[remote.UID] = apiregistrationv1.APIServiceCondition{Type: apiregistrationv1.Available, Status: status}
			c.settleNew(planner)
			if got := read(c, remote).Status.Conditions; len(got) != 1 || got[0].Status != status {
				t.Errorf("%v, want %s", got, status)
			}
		}
	})
}

func TestNamespaceWaitsForExtensions(t *testing.T) {
	bubble(t, func(t *testing.T, c *testCluster) {
		ns := create(c, testNamespace("team"))
		config := create(c, &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: "team", Name: "a"}})
		edit(c, ns, func(n *corev1.Namespace) { n.Status.Phase = corev1.NamespaceTerminating })
		c.settle(gathering(extensionContent{"team": {"APIService v1.example.com: busy"}}, planNamespaces))
		if got := fmt.Sprint(read(c, ns).Status.Conditions); c.exists(config) || !strings.Contains(got, "v1.example.com: busy") {
			t.Errorf("ConfigMap exists: %v; conditions: %s", c.exists(config), got)
		}
		if c.settle(planNamespaces); c.exists(ns) {
			t.Error("the namespace stays")
		}
	})
}

func TestExtensionAuthIsRestored(t *testing.T) {
	bubble(t, func(t *testing.T, c *testCluster) {
		planner := gathering(serverInfo{frontProxyCA: "front"}, planBootstrap)
		c.settle(planner)
		config := read(c, &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: "kube-system", Name: extensionAuth}})
		role := read(c, &rbacv1.Role{ObjectMeta: metav1.ObjectMeta{Namespace: "kube-system", Name: extensionAuthReader}})
		edit(c, config, func(m *corev1.ConfigMap) { m.Data["requestheader-client-ca-file"] += " and mine" })
		edit(c, role, func(r *rbacv1.Role) { r.Rules = nil })
		c.settle(planner)
		if ca, rules := read(c, config).Data["requestheader-client-ca-file"], read(c, role).Rules; ca != "front" || len(rules) == 0 {
			t.Errorf("CA %q, rules %v", ca, rules)
		}
	})
}

func TestRetiredMetricsReader(t *testing.T) {
	for _, use := range []string{"unused", "bound", "adopted"} {
		bubble(t, func(t *testing.T, c *testCluster) {
			role := create(c, retiredMetricsReader())
			switch use {
			case "bound":
				create(c, &rbacv1.RoleBinding{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "top"}, RoleRef: rbacv1.RoleRef{Kind: "ClusterRole", Name: role.Name}})
			case "adopted":
				edit(c, role, func(r *rbacv1.ClusterRole) { r.Labels["k8s-app"] = "metrics-server" })
			}
			if c.settle(planRights); !c.exists(role) {
				t.Error("it was removed while older servers may run")
			}
			c.allowExtensions()
			if c.settle(planRights); c.exists(role) != (use != "unused") {
				t.Errorf("%s: exists is %v", use, c.exists(role))
			}
			if rules := fmt.Sprint(read(c, gatherer("view")).Rules); !strings.Contains(rules, "metrics.k8s.io") {
				t.Errorf("%s: view cannot read metrics", use)
			}
		})
	}
}

func TestFlowSchemaDangles(t *testing.T) {
	bubble(t, func(t *testing.T, c *testCluster) {
		c.allowExtensions()
		s := &flowcontrolv1.FlowSchema{ObjectMeta: metav1.ObjectMeta{Name: "a"}}
		s.Spec.PriorityLevelConfiguration.Name = "first"
		s = create(c, s)
		for level, want := range map[string]flowcontrolv1.ConditionStatus{"missing": "True", "workload-low": "False"} {
			edit(c, read(c, s), func(s *flowcontrolv1.FlowSchema) { s.Spec.PriorityLevelConfiguration.Name = level })
			c.settle(planFlowSchemas)
			if got := read(c, s).Status.Conditions; len(got) != 1 || got[0].Status != want {
				t.Errorf("%s: %v", level, got)
			}
		}
	})
}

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
			for i, pod := range s.activePods("default") {
				tt.items = strings.ReplaceAll(tt.items, fmt.Sprint("POD", i), "describedObject: {name: "+pod.Name+"}")
			}
			sources := metricSources{Adapter: testAdapter{url: tt.url, items: tt.items}, Index: s.indexed, Logger: quiet()}
			s.plan(func(w *world) (*plan, error) {
				sources.gather(context.Background(), w)
				return s.state.plan(w)
			})
			hpa := read(s.testCluster, s.hpa)
			shown := fmt.Sprint(resource.ForObject(hpa).Row(hpa, time.Now()), hpa.Status.Conditions)
			if got := *read(s.testCluster, s.deployment).Spec.Replicas; got != tt.want || !strings.Contains(shown, tt.says) {
				s.t.Errorf("%s with %s: %d replicas, want %d and %q in %s", tt.metric, tt.items, got, tt.want, tt.says, shown)
			}
		})
	}
}
