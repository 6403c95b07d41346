package controllers

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	registration "k8s.io/api/admissionregistration/v1"
	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/apimachinery/pkg/util/managedfields"
	utilruntime "k8s.io/apimachinery/pkg/util/runtime"
	"k8s.io/apiserver/pkg/authorization/authorizer"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/admission"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
	"github.com/shepherd-project/shepherd/controllers/internal/podcontrol"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
)

// reviewing runs all controllers and a node. Webhooks never answer; calls counts the attempts,
// and the authorizer checks of policies.
func reviewing(t *testing.T, test func(t *testing.T, c *plantest.Cluster, calls *atomic.Int32), options ...func(*Deps)) {
	synctest.Test(t, func(t *testing.T) {
		c, stop := plantest.NewCluster(t, 5), make(chan struct{})
		defer close(stop)
		c.Latency = 2 * time.Millisecond
		var calls atomic.Int32
		deps := deps(c)
		for _, option := range options {
			option(&deps)
		}
		allow := authorizer.AuthorizerFunc(func(context.Context, authorizer.Attributes) (authorizer.Decision, string, error) {
			calls.Add(1)
			return authorizer.DecisionAllow, "", nil
		})
		types := func() (managedfields.TypeConverter, error) { return managedfields.NewDeducedTypeConverter(), nil }
		deps.Admission = admission.New(admission.Config{Decoder: c.Decoder, Store: c.Store, FieldTypes: types, Authorizer: allow, Dial: func(context.Context, string, string) (net.Conn, error) {
			calls.Add(1)
			<-stop
			return nil, net.ErrClosed
		}})
		m, err := NewManager(c, deps)
		if err != nil {
			t.Fatal(err)
		}
		done := make(chan struct{})
		t.Cleanup(func() { <-done })
		go func() { defer close(done); m.Run(stop) }()
		go c.Kubelet("w1", stop)
		until(c, time.Minute, "the namespace", func() bool { return c.Exists(plantest.Namespace("default")) })
		test(t, c, &calls)
	})
}

func matching(operation registration.OperationType, resource string) *registration.MatchResources {
	return &registration.MatchResources{ResourceRules: []registration.NamedRuleWithOperations{{RuleWithOperations: registration.RuleWithOperations{
		Operations: []registration.OperationType{operation}, Rule: registration.Rule{APIGroups: []string{"*"}, APIVersions: []string{"*"}, Resources: []string{resource}}}}}}
}

func require(c *plantest.Cluster, operation registration.OperationType, resource, expression string) plan.Object {
	name := metav1.ObjectMeta{Name: "rule"}
	plantest.Create(c, &registration.ValidatingAdmissionPolicy{ObjectMeta: name, Spec: registration.ValidatingAdmissionPolicySpec{
		MatchConstraints: matching(operation, resource), Validations: []registration.Validation{{Expression: expression}}}})
	return plantest.Create(c, &registration.ValidatingAdmissionPolicyBinding{ObjectMeta: name, Spec: registration.ValidatingAdmissionPolicyBindingSpec{
		PolicyName: name.Name, ValidationActions: []registration.ValidationAction{"Deny"}}})
}

func mutate(c *plantest.Cluster, operation registration.OperationType, resource, path, value string) {
	name := metav1.ObjectMeta{Name: "patch"}
	plantest.Create(c, &registration.MutatingAdmissionPolicy{ObjectMeta: name, Spec: registration.MutatingAdmissionPolicySpec{MatchConstraints: matching(operation, resource),
		Mutations: []registration.Mutation{{PatchType: "JSONPatch", JSONPatch: &registration.JSONPatch{Expression: "[JSONPatch{op:'add', path:'" + path + "', value:" + value + "}]"}}}}})
	plantest.Create(c, &registration.MutatingAdmissionPolicyBinding{ObjectMeta: name, Spec: registration.MutatingAdmissionPolicyBindingSpec{PolicyName: name.Name}})
}

func hasEvent(c *plantest.Cluster, reason, text string) func() bool {
	return func() bool {
		return slices.ContainsFunc(plantest.All[*corev1.Event](c, res.Events, ""), func(e *corev1.Event) bool { return e.Reason == reason && strings.Contains(e.Message, text) })
	}
}

func TestReviewOfASilentWebhookDelaysOnlyItsOwner(t *testing.T) {
	reviewing(t, func(t *testing.T, c *plantest.Cluster, calls *atomic.Int32) {
		plantest.Create(c, plantest.PodQuota(100))
		hook := silence(c, "CREATE", "pods")
		stuck := plantest.Create(c, plantest.Deployment("stuck", 5))
		until(c, time.Second, "the call", func() bool { return calls.Load() == 1 })
		until(c, 2*time.Second, "another Deployment", available(c, plantest.Create(c, plantest.Deployment("web", 3)), 3))
		until(c, 10*time.Second, "the event", hasEvent(c, "FailedCreate", "silent.example.com"))
		time.Sleep(time.Second)
		if failure := plantest.DeploymentCondition(&plantest.Read(c, stuck).Status, appsv1.DeploymentReplicaFailure); failure == nil || calls.Load() != 1 {
			t.Errorf("condition %v after %d calls", failure, calls.Load())
		}
		until(c, 11*time.Second, "the retry", func() bool { return calls.Load() == 2 })
		plantest.Remove(c, hook)
		until(c, 2*time.Second, "pods, without waiting for the call", available(c, stuck, 5))
	})
}

func TestReviewsAreLimitedByBytes(t *testing.T) {
	reviewing(t, func(t *testing.T, c *plantest.Cluster, calls *atomic.Int32) {
		const owners, pods = 10, 10 // 4 MB for each owner
		hook := silence(c, "CREATE", "pods")
		require(c, "CREATE", "pods", "true")
		for i := range owners {
			set := plantest.ReplicaSet("stuck", pods)
			set.Name, set.Spec.Template.Annotations = fmt.Sprint("stuck", i), map[string]string{"ballast": strings.Repeat("x", 200<<10)}
			plantest.Create(c, set)
		}
		time.Sleep(3 * time.Second)
		if got := calls.Load(); got != 7 {
			t.Errorf("%d reviews run, want 7", got)
		}
		until(c, 2*time.Second, "a small Deployment", available(c, plantest.Create(c, plantest.Deployment("web", 3)), 3))
		plantest.Remove(c, hook)
		until(c, 5*time.Second, "all pods", func() bool { return c.Store.View().Count(res.Pods, "default") == owners*pods+3 })
	})
}

func TestReviewMutatesAndChargesPods(t *testing.T) {
	reviewing(t, func(t *testing.T, c *plantest.Cluster, _ *atomic.Int32) {
		q := plantest.Create(c, plantest.PodQuota(53))
		require(c, "*", "*/*", "true")
		mutate(c, "CREATE", "pods", "/metadata/annotations", "{'by': request.userInfo.username}")
		d := plantest.Create(c, plantest.Deployment("web", 55))
		until(c, 3*time.Second, "the quota's denial", hasEvent(c, "FailedCreate", "exceeded quota"))
		if pods := c.Pods(""); len(pods) != 53 || pods[52].Annotations["by"] != "system:serviceaccount:kube-system:replicaset-controller" {
			t.Errorf("%d pods, with annotations %v", len(pods), pods[0].Annotations)
		}
		plantest.Remove(c, q)
		until(c, 3*time.Second, "all pods", available(c, d, 55))
		plantest.Remove(c, d)
		until(c, 3*time.Second, "garbage collection", func() bool { return len(c.Pods("")) == 0 })
	})
}

func TestReviewRefusesHarmfulMutations(t *testing.T) {
	for _, m := range [][4]string{
		{"pods", "/metadata/labels/app", "'other'", "selector"},
		{"pods", "/metadata/ownerReferences", "[]", "controller must not change"},
		{"pods", "/spec/containers/0/name", "'A B'", "spec.containers[0].name"},
		{"replicasets", "/spec/template/spec/hostname", "'a'", "template no longer equals"},
	} {
		reviewing(t, func(t *testing.T, c *plantest.Cluster, _ *atomic.Int32) {
			mutate(c, "CREATE", m[0], m[1], m[2])
			plantest.Create(c, plantest.Deployment("web", 2))
			until(c, time.Second, m[3], hasEvent(c, "FailedCreate", m[3]))
			if len(c.Pods("")) > 0 {
				t.Errorf("%s: there are pods", m[1])
			}
		})
	}
}

func TestReviewDenialLetsAJobCount(t *testing.T) {
	reviewing(t, func(t *testing.T, c *plantest.Cluster, _ *atomic.Int32) {
		job := &batchv1.Job{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "j"}, Spec: batchv1.JobSpec{Completions: ptr.To[int32](2), Template: plantest.Template("j", "v1")}}
		job.Spec.Template.Spec.RestartPolicy = corev1.RestartPolicyNever
		plantest.Create(c, job)
		until(c, time.Second, "the first pod", func() bool { return len(c.Pods("")) == 1 })
		rule := require(c, "CREATE", "pods", "false")
		until(c, 4*time.Second, "the count", func() bool {
			return plantest.Read(c, job).Status.Succeeded == 1 && hasEvent(c, "FailedCreate", "'rule'")()
		})
		plantest.Remove(c, rule)
		until(c, 3*time.Second, "the second pod", func() bool { return plantest.Read(c, job).Status.Succeeded == 2 })
	})
}

func TestReviewOfUpdatesAndDeletions(t *testing.T) {
	reviewing(t, func(t *testing.T, c *plantest.Cluster, _ *atomic.Int32) {
		ns := plantest.Create(c, plantest.Namespace("old"))
		kept := plantest.Create(c, &corev1.Secret{ObjectMeta: metav1.ObjectMeta{Namespace: "old", Name: "kept"}})
		other := plantest.Create(c, &corev1.Secret{ObjectMeta: metav1.ObjectMeta{Namespace: "old", Name: "other"}})
		rule := require(c, "*", "*", "request.name != 'kept' && !(request.operation == 'UPDATE' && request.kind.kind == 'ReplicaSet')")
		d := plantest.Create(c, plantest.Deployment("web", 1))
		until(c, 3*time.Second, "status updates", available(c, d, 1))
		plantest.Edit(c, d, plantest.WithReplicas(2))
		plantest.Edit(c, ns, func(ns *corev1.Namespace) {
			ns.DeletionTimestamp, ns.Status.Phase = ptr.To(metav1.Now()), corev1.NamespaceTerminating
		})
		time.Sleep(20 * time.Second)
		if !c.Exists(ns) || !c.Exists(kept) || c.Exists(other) || len(c.Pods("")) != 1 || !hasEvent(c, "FailedDelete", "kept")() || !hasEvent(c, "FailedUpdate", "'rule'")() {
			t.Errorf("kept %v, other %v, %d pods, events %v", c.Exists(kept), c.Exists(other), len(c.Pods("")), c.EventReasons())
		}
		plantest.Remove(c, rule)
		until(c, 3*time.Second, "the denied work", func() bool { return !c.Exists(ns) && available(c, d, 2)() })
	})
}

// Either ReplicaSet may be planned first, so both images take both roles.
func TestReviewDenialOfOldPodsLetsARolloutFixThem(t *testing.T) {
	for _, images := range [][2]string{{"a", "b"}, {"b", "a"}} {
		reviewing(t, func(t *testing.T, c *plantest.Cluster, _ *atomic.Int32) {
			require(c, "CREATE", "pods", "object.spec.containers[0].image == '"+images[1]+"'")
			d := plantest.Deployment("web", 4)
			d.Spec.Template.Spec.Containers[0].Image = images[0]
			plantest.Create(c, d)
			until(c, time.Second, "the denial", hasEvent(c, "FailedCreate", "'rule'"))
			plantest.Edit(c, d, func(d *appsv1.Deployment) { d.Spec.Template.Spec.Containers[0].Image = images[1] })
			plantest.Edit(c, plantest.Namespace("default"), func(*corev1.Namespace) {}) // the denial is forgotten
			until(c, time.Minute, "the rollout", available(c, d, 4))
		})
	}
}

func TestReviewStoresNoUpdateThatAMutationUndoes(t *testing.T) {
	reviewing(t, func(t *testing.T, c *plantest.Cluster, _ *atomic.Int32) {
		mutate(c, "*", "endpoints", "/metadata/labels/team", "'a'")
		plantest.Create(c, plantest.Service("web", intstr.FromInt32(80)))
		e := &corev1.Endpoints{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "web"}}
		time.Sleep(time.Second)
		before := plantest.Read(c, e)
		time.Sleep(6 * time.Second)
		if after := plantest.Read(c, e); after.ResourceVersion != before.ResourceVersion || after.Labels["team"] != "a" {
			t.Fatalf("version %s became %s, labels %v", before.ResourceVersion, after.ResourceVersion, after.Labels)
		}
		plantest.Create(c, plantest.Deployment("web", 1))
		until(c, 2*time.Second, "a real change", func() bool { return len(plantest.Read(c, e).Subsets) == 1 })
	})
}

func TestReviewWaitsWhileStorageIsFull(t *testing.T) {
	reviewing(t, func(t *testing.T, c *plantest.Cluster, calls *atomic.Int32) {
		require(c, "CREATE", "pods", "authorizer.path('/').check('get').allowed()")
		set := plantest.ReplicaSet("web", podcontrol.Batch+1)
		set.Spec.Template.Annotations = map[string]string{"a": strings.Repeat("x", 30<<10)}
		plantest.Create(c, set)
		time.Sleep(2 * time.Second)
		if n := calls.Load(); n < podcontrol.Batch || n > 4*podcontrol.Batch || len(c.Pods("")) > 0 {
			t.Errorf("%d evaluations, %d pods", n, len(c.Pods("")))
		}
	}, func(d *Deps) { d.Config.MaxStateBytes = 1 << 20 })
}

func TestReviewKeepsTheAutoscalersPeriod(t *testing.T) {
	var passes atomic.Int32
	reviewing(t, func(t *testing.T, c *plantest.Cluster, _ *atomic.Int32) {
		require(c, "UPDATE", "deployments/scale", "true")
		d := plantest.Create(c, plantest.Deployment("web", 1))
		until(c, 3*time.Second, "the pod", available(c, d, 1))
		plantest.Create(c, plantest.Autoscaler("web", 2, 3))
		until(c, 20*time.Second, "the minimum", available(c, d, 2))
		if passes.Load() != 1 {
			t.Errorf("%d passes in one period", passes.Load())
		}
		until(c, 16*time.Second, "the next pass", func() bool { return passes.Load() > 1 })
	}, func(d *Deps) {
		d.Usage = func(context.Context, []string) (map[string]*wire.Usage, error) { passes.Add(1); return nil, nil }
	})
}

// A webhook that fails open goes through these handlers. One of them sleeps until 1 ms after the
// process's start, which is decades away in a synctest bubble.
func init() { utilruntime.ErrorHandlers = nil }

// A silent webhook on everything gets its own pod and endpoints back, and keeps refusing other pods.
func TestReviewLetsAWebhookRecover(t *testing.T) {
	reviewing(t, func(t *testing.T, c *plantest.Cluster, _ *atomic.Int32) {
		hook, web := plantest.Create(c, plantest.Deployment("hook", 1)), plantest.Create(c, plantest.Deployment("web", 1))
		plantest.Create(c, plantest.Service("hook", intstr.FromInt32(8443)))
		until(c, 3*time.Second, "both pods", func() bool { return available(c, hook, 1)() && available(c, web, 1)() })
		plantest.Create(c, &registration.ValidatingWebhookConfiguration{ObjectMeta: metav1.ObjectMeta{Name: "all"}, Webhooks: []registration.ValidatingWebhook{{
			Name: "all.example.com", AdmissionReviewVersions: []string{"v1"},
			ClientConfig: registration.WebhookClientConfig{Service: &registration.ServiceReference{Namespace: "default", Name: "hook", Port: ptr.To[int32](80)}},
			Rules:        []registration.RuleWithOperations{matching("*", "*/*").ResourceRules[0].RuleWithOperations},
		}}})
		lost := map[string]bool{}
		for _, pod := range c.ActivePods("default") {
			lost[pod.Name] = true
			plantest.Remove(c, pod)
		}
		until(c, time.Minute, "the endpoint of a new pod", func() bool {
			for _, slice := range c.EndpointSlices("hook") {
				for _, e := range slice.Endpoints {
					if *e.Conditions.Ready && !lost[e.TargetRef.Name] {
						return true
					}
				}
			}
			return false
		})
		until(c, time.Minute, "true statuses", func() bool { return available(c, hook, 1)() && plantest.Read(c, web).Status.AvailableReplicas == 0 })
		if pods := c.ActivePods("default"); len(pods) != 1 || pods[0].Labels["app"] != "hook" {
			t.Errorf("%d pods, want only the webhook's", len(pods))
		}
	})
}

// silence adds a webhook that never responds, for the objects with the label app=stuck.
func silence(c *plantest.Cluster, operation registration.OperationType, resource string) plan.Object {
	return plantest.Create(c, &registration.ValidatingWebhookConfiguration{ObjectMeta: metav1.ObjectMeta{Name: "silent"}, Webhooks: []registration.ValidatingWebhook{{
		Name: "silent.example.com", AdmissionReviewVersions: []string{"v1"}, ClientConfig: registration.WebhookClientConfig{URL: ptr.To("https://127.0.0.1")},
		ObjectSelector: &metav1.LabelSelector{MatchLabels: map[string]string{"app": "stuck"}},
		Rules:          []registration.RuleWithOperations{matching(operation, resource).ResourceRules[0].RuleWithOperations},
	}}})
}

func TestReviewOfOneLoadBalancerDelaysNoOther(t *testing.T) {
	reviewing(t, func(t *testing.T, c *plantest.Cluster, calls *atomic.Int32) {
		silence(c, "UPDATE", "services/*")
		require(c, "UPDATE", "services", "true")
		create := func(name string) *corev1.Service {
			s := plantest.Service(name, intstr.FromInt32(80))
			s.Labels, s.Spec.Type = map[string]string{"app": name}, corev1.ServiceTypeLoadBalancer
			return plantest.Create(c, s)
		}
		create("stuck")
		until(c, time.Second, "the call", func() bool { return calls.Load() > 0 })
		web := create("web")
		until(c, time.Second, "another Service's VIP", func() bool { return len(plantest.Read(c, web).Status.LoadBalancer.Ingress) == 1 })
	}, func(d *Deps) {
		if err := d.Config.LoadBalancerRange.Set("192.0.2.10-192.0.2.20"); err != nil {
			t.Fatal(err)
		}
	})
}

func TestReviewOfOneAutoscalerDelaysNoOther(t *testing.T) {
	reviewing(t, func(t *testing.T, c *plantest.Cluster, calls *atomic.Int32) {
		silence(c, "UPDATE", "horizontalpodautoscalers/status")
		require(c, "UPDATE", "deployments/scale", "true")
		time.Sleep(time.Second) // the rules kick the controller; both autoscalers must wait for the same tick
		var web *appsv1.Deployment
		for _, name := range []string{"stuck", "web"} {
			web = plantest.Create(c, plantest.Deployment(name, 1))
			hpa := plantest.Autoscaler(name, 2, 3)
			hpa.Labels = map[string]string{"app": name}
			plantest.Create(c, hpa)
		}
		until(c, 20*time.Second, "the call", func() bool { return calls.Load() > 0 })
		until(c, 2*time.Second, "the other autoscaler's minimum", available(c, web, 2))
	})
}

func TestReviewDenialOfADeploymentStillReplacesPods(t *testing.T) {
	for _, resource := range []string{"deployments/status", "replicasets/*"} {
		reviewing(t, func(t *testing.T, c *plantest.Cluster, _ *atomic.Int32) {
			d := plantest.Create(c, plantest.Deployment("web", 2))
			until(c, 3*time.Second, "the pods", available(c, d, 2))
			require(c, "UPDATE", resource, "false")
			plantest.Edit(c, d, plantest.WithReplicas(3))
			for _, pause := range []time.Duration{0, time.Second, time.Minute} {
				time.Sleep(pause)
				plantest.Remove(c, c.ActivePods("default")[0])
				until(c, 2*time.Second, "a replacement despite the denial of "+resource, func() bool { return len(c.ActivePods("default")) >= 2 })
			}
		})
	}
}

func TestReviewFailureIsAConditionOfTheNamespace(t *testing.T) {
	reviewing(t, func(t *testing.T, c *plantest.Cluster, _ *atomic.Int32) {
		ns := plantest.Create(c, plantest.Namespace("old"))
		plantest.Create(c, &corev1.Secret{ObjectMeta: metav1.ObjectMeta{Namespace: "old", Name: "kept", Labels: map[string]string{"app": "stuck"}}})
		hook := silence(c, "DELETE", "secrets")
		plantest.Edit(c, ns, func(ns *corev1.Namespace) {
			ns.DeletionTimestamp, ns.Status.Phase = ptr.To(metav1.Now()), corev1.NamespaceTerminating
		})
		reported := func() bool {
			return slices.ContainsFunc(plantest.Read(c, ns).Status.Conditions, func(c corev1.NamespaceCondition) bool {
				return c.Type == corev1.NamespaceDeletionContentFailure && c.Status == corev1.ConditionTrue && strings.Contains(c.Message, "silent.example.com")
			})
		}
		until(c, 12*time.Second, "the condition", reported)
		for range 60 {
			time.Sleep(time.Second)
			if !reported() {
				t.Fatal("the condition is gone, although the webhook still fails")
			}
		}
		plantest.Remove(c, hook)
		until(c, 3*time.Second, "the removal", func() bool { return !c.Exists(ns) })
	})
}
