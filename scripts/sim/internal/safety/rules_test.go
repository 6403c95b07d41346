package safety

import (
	"io"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/scripts/sim/internal/trace"
)

var app = map[string]string{"app": "web"}

func meta(name, owner string) metav1.ObjectMeta {
	return metav1.ObjectMeta{Name: name, UID: types.UID(name), Labels: app, OwnerReferences: []metav1.OwnerReference{{UID: types.UID(owner), Controller: new(true)}}}
}

func pod(name, node string) *corev1.Pod {
	return &corev1.Pod{ObjectMeta: meta(name, "set"), Spec: corev1.PodSpec{NodeName: node},
		Status: corev1.PodStatus{Phase: corev1.PodRunning, Conditions: []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}}}}
}

func evicted(name string) *corev1.Pod {
	p := pod(name, "n1")
	p.DeletionTimestamp = new(metav1.Now())
	p.Status.Conditions = append(p.Status.Conditions, corev1.PodCondition{Type: corev1.DisruptionTarget, Reason: "EvictionByEvictionAPI"})
	return p
}

func service(name, clusterIP, vip string) *corev1.Service {
	return &corev1.Service{ObjectMeta: meta(name, ""), Spec: corev1.ServiceSpec{ClusterIPs: []string{clusterIP}},
		Status: corev1.ServiceStatus{LoadBalancer: corev1.LoadBalancerStatus{Ingress: []corev1.LoadBalancerIngress{{IP: vip}}}}}
}

func set(name string, replicas int32) *appsv1.ReplicaSet {
	return &appsv1.ReplicaSet{ObjectMeta: meta(name, "web"), Spec: appsv1.ReplicaSetSpec{Replicas: &replicas}}
}

func node(verdict wire.Verdict) *corev1.Node {
	n := &corev1.Node{ObjectMeta: meta("n1", "")}
	wire.SetVerdict(n, verdict, time.Now())
	return n
}

// TestPlantedAnomalies: each rule accepts a history, and rejects it with one more change.
func TestPlantedAnomalies(t *testing.T) {
	web := &appsv1.Deployment{ObjectMeta: meta("web", ""), Spec: appsv1.DeploymentSpec{Replicas: new(int32(2)),
		Strategy: appsv1.DeploymentStrategy{RollingUpdate: &appsv1.RollingUpdateDeployment{MaxSurge: new(intstr.FromInt32(1))}}}}
	budget := &policyv1.PodDisruptionBudget{ObjectMeta: meta("budget", ""),
		Spec: policyv1.PodDisruptionBudgetSpec{MinAvailable: new(intstr.FromInt32(1)), Selector: &metav1.LabelSelector{MatchLabels: app}}}
	for check, history := range map[string][]runtime.Object{
		"one binding": {pod("a", ""), pod("a", "n1"), pod("a", "n2")},
		"replicas":    {set("set", 2), pod("a", ""), pod("b", ""), pod("c", "")},
		"surge":       {web, set("old", 2), set("new", 1), set("old", 1), set("new", 2), set("new", 3)},
		"budget":      {budget, pod("a", "n1"), pod("b", "n1"), evicted("a"), evicted("b")},
		"one address": {service("a", "10.43.0.2", "10.0.3.1"), service("b", "10.43.0.3", "10.0.3.2"), service("b", "10.43.0.3", "10.0.3.1")},
		"verdict":     {node(wire.Reachable), node(wire.Unreachable)},
	} {
		found := trace.New(io.Discard)
		r := newRules(found)
		for _, obj := range history {
			if found.Failed() {
				t.Errorf("%s: a sound history was rejected: %v", check, found.Result().Problems)
			}
			r.check(obj)
			r.store(obj, false)
		}
		if problems := found.Result().Problems; len(problems) != 1 || !strings.HasPrefix(problems[0], check+":") {
			t.Errorf("%s: got %q", check, problems)
		}
	}
}

func TestEarlyReplacementNeedsASurge(t *testing.T) {
	for surge, want := range map[int32]int{0: 1, 1: 0} {
		web := &appsv1.Deployment{ObjectMeta: meta("web", "")}
		web.Spec.Strategy.RollingUpdate = &appsv1.RollingUpdateDeployment{MaxSurge: new(intstr.FromInt32(surge))}
		found := trace.New(io.Discard)
		r := newRules(found)
		for _, obj := range []runtime.Object{web, set("set", 1), pod("original", "n1"), node(wire.Lost)} {
			r.store(obj, false)
		}
		r.check(pod("copy", ""))
		if problems := found.Result().Problems; len(problems) != want {
			t.Errorf("maxSurge %d: got %q, want %d problems", surge, problems, want)
		}
	}
}
