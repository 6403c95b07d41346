package controllers

import (
	"context"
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
	"k8s.io/apiserver/pkg/authorization/authorizer"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/admission"
	"github.com/shepherd-project/shepherd/api/wire"
)

// reviewing runs all controllers and a node. Webhooks never answer; calls counts the attempts,
// and the authorizer checks of policies.
func reviewing(t *testing.T, test func(t *testing.T, c *testCluster, calls *atomic.Int32), options ...func(*Deps)) {
	synctest.Test(t, func(t *testing.T) {
		c, stop := newTestCluster(t, 5), make(chan struct{})
		defer close(stop)
		c.latency = 2 * time.Millisecond
		var calls atomic.Int32
		deps := c.deps()
		for _, option := range options {
			option(&deps)
		}
		allow := authorizer.AuthorizerFunc(func(context.Context, authorizer.Attributes) (authorizer.Decision, string, error) {
			calls.Add(1)
			return authorizer.DecisionAllow, "", nil
		})
		types := func() (managedfields.TypeConverter, error) { return managedfields.NewDeducedTypeConverter(), nil }
		deps.Admission = admission.New(admission.Config{Decoder: c.decoder, Store: c.store, FieldTypes: types, Authorizer: allow, Dial: func(context.Context, string, string) (net.Conn, error) {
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
		go c.kubelet("w1", stop)
		c.until(time.Minute, "the namespace", func() bool { return c.exists(testNamespace("default")) })
		test(t, c, &calls)
	})
}

func matching(operation registration.OperationType, resource string) *registration.MatchResources {
	return &registration.MatchResources{ResourceRules: []registration.NamedRuleWithOperations{{RuleWithOperations: registration.RuleWithOperations{
		Operations: []registration.OperationType{operation}, Rule: registration.Rule{APIGroups: []string{"*"}, APIVersions: []string{"*"}, Resources: []string{resource}}}}}}
}

func (c *testCluster) require(operation registration.OperationType, resource, expression string) object {
	name := metav1.ObjectMeta{Name: "rule"}
	create(c, &registration.ValidatingAdmissionPolicy{ObjectMeta: name, Spec: registration.ValidatingAdmissionPolicySpec{
		MatchConstraints: matching(operation, resource), Validations: []registration.Validation{{Expression: expression}}}})
	return create(c, &registration.ValidatingAdmissionPolicyBinding{ObjectMeta: name, Spec: registration.ValidatingAdmissionPolicyBindingSpec{
		PolicyName: name.Name, ValidationActions: []registration.ValidationAction{"Deny"}}})
}

func (c *testCluster) mutate(operation registration.OperationType, resource, path, value string) {
	name := metav1.ObjectMeta{Name: "patch"}
	create(c, &registration.MutatingAdmissionPolicy{ObjectMeta: name, Spec: registration.MutatingAdmissionPolicySpec{MatchConstraints: matching(operation, resource),
		Mutations: []registration.Mutation{{PatchType: "JSONPatch", JSONPatch: &registration.JSONPatch{Expression: "[JSONPatch{op:'add', path:'" + path + "', value:" + value + "}]"}}}}})
	create(c, &registration.MutatingAdmissionPolicyBinding{ObjectMeta: name, Spec: registration.MutatingAdmissionPolicyBindingSpec{PolicyName: name.Name}})
}

func (c *testCluster) hasEvent(reason, text string) func() bool {
	return func() bool {
		return slices.ContainsFunc(all[*corev1.Event](c, resEvents, ""), func(e *corev1.Event) bool { return e.Reason == reason && strings.Contains(e.Message, text) })
	}
}

func TestReviewOfASilentWebhookDelaysOnlyItsOwner(t *testing.T) {
	reviewing(t, func(t *testing.T, c *testCluster, calls *atomic.Int32) {
		create(c, podQuota(100))
		hook := create(c, &registration.ValidatingWebhookConfiguration{ObjectMeta: metav1.ObjectMeta{Name: "silent"}, Webhooks: []registration.ValidatingWebhook{{
			Name: "silent.example.com", AdmissionReviewVersions: []string{"v1"}, ClientConfig: registration.WebhookClientConfig{URL: ptr.To("https://127.0.0.1")},
			ObjectSelector: &metav1.LabelSelector{MatchLabels: map[string]string{"app": "stuck"}},
			Rules:          []registration.RuleWithOperations{matching("CREATE", "pods").ResourceRules[0].RuleWithOperations},
		}}})
		stuck := create(c, testDeployment("stuck", 5))
		c.until(time.Second, "the call", func() bool { return calls.Load() == 1 })
		c.until(2*time.Second, "another Deployment", c.available(create(c, testDeployment("web", 3)), 3))
		c.until(10*time.Second, "the event", c.hasEvent("FailedCreate", "silent.example.com"))
		time.Sleep(time.Second)
		if failure := conditionOf(&read(c, stuck).Status, appsv1.DeploymentReplicaFailure); failure == nil || calls.Load() != 1 {
			t.Errorf("condition %v after %d calls", failure, calls.Load())
		}
		c.until(11*time.Second, "the retry", func() bool { return calls.Load() == 2 })
		remove(c, hook)
		c.until(2*time.Second, "pods, without waiting for the call", c.available(stuck, 5))
	})
}

func TestReviewMutatesAndChargesPods(t *testing.T) {
	reviewing(t, func(t *testing.T, c *testCluster, _ *atomic.Int32) {
		q := create(c, podQuota(53))
		c.require("*", "*/*", "true")
		c.mutate("CREATE", "pods", "/metadata/annotations", "{'by': request.userInfo.username}")
		d := create(c, testDeployment("web", 55))
		c.until(3*time.Second, "the quota's denial", c.hasEvent("FailedCreate", "exceeded quota"))
		if pods := c.pods(""); len(pods) != 53 || pods[52].Annotations["by"] != "system:serviceaccount:kube-system:replicaset-controller" {
			t.Errorf("%d pods, with annotations %v", len(pods), pods[0].Annotations)
		}
		remove(c, q)
		c.until(3*time.Second, "all pods", c.available(d, 55))
		remove(c, d)
		c.until(3*time.Second, "garbage collection", func() bool { return len(c.pods("")) == 0 })
	})
}

func TestReviewRefusesHarmfulMutations(t *testing.T) {
	for _, m := range [][4]string{
		{"pods", "/metadata/labels/app", "'other'", "selector"},
		{"pods", "/metadata/ownerReferences", "[]", "controller must not change"},
		{"pods", "/spec/containers/0/name", "'A B'", "spec.containers[0].name"},
		{"replicasets", "/spec/template/spec/hostname", "'a'", "template no longer equals"},
	} {
		reviewing(t, func(t *testing.T, c *testCluster, _ *atomic.Int32) {
			c.mutate("CREATE", m[0], m[1], m[2])
			create(c, testDeployment("web", 2))
			if c.until(time.Second, m[3], c.hasEvent("FailedCreate", m[3])); len(c.pods("")) > 0 {
				t.Errorf("%s: there are pods", m[1])
			}
		})
	}
}

func TestReviewDenialLetsAJobCount(t *testing.T) {
	reviewing(t, func(t *testing.T, c *testCluster, _ *atomic.Int32) {
		job := &batchv1.Job{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "j"}, Spec: batchv1.JobSpec{Completions: ptr.To[int32](2), Template: testTemplate("j", "v1")}}
		job.Spec.Template.Spec.RestartPolicy = corev1.RestartPolicyNever
		create(c, job)
		c.until(time.Second, "the first pod", func() bool { return len(c.pods("")) == 1 })
		rule := c.require("CREATE", "pods", "false")
		c.until(4*time.Second, "the count", func() bool { return read(c, job).Status.Succeeded == 1 && c.hasEvent("FailedCreate", "'rule'")() })
		remove(c, rule)
		c.until(3*time.Second, "the second pod", func() bool { return read(c, job).Status.Succeeded == 2 })
	})
}

func TestReviewOfUpdatesAndDeletions(t *testing.T) {
	reviewing(t, func(t *testing.T, c *testCluster, _ *atomic.Int32) {
		ns := create(c, testNamespace("old"))
		kept := create(c, &corev1.Secret{ObjectMeta: metav1.ObjectMeta{Namespace: "old", Name: "kept"}})
		other := create(c, &corev1.Secret{ObjectMeta: metav1.ObjectMeta{Namespace: "old", Name: "other"}})
		rule := c.require("*", "*", "request.name != 'kept' && !(request.operation == 'UPDATE' && request.kind.kind == 'ReplicaSet')")
		d := create(c, testDeployment("web", 1))
		c.until(3*time.Second, "status updates", c.available(d, 1))
		edit(c, d, size(2))
		edit(c, ns, func(ns *corev1.Namespace) {
			ns.DeletionTimestamp, ns.Status.Phase = ptr.To(metav1.Now()), corev1.NamespaceTerminating
		})
		time.Sleep(20 * time.Second)
		if !c.exists(ns) || !c.exists(kept) || c.exists(other) || len(c.pods("")) != 1 || !c.hasEvent("FailedDelete", "kept")() || !c.hasEvent("FailedUpdate", "'rule'")() {
			t.Errorf("kept %v, other %v, %d pods, events %v", c.exists(kept), c.exists(other), len(c.pods("")), c.reasons())
		}
		remove(c, rule)
		c.until(3*time.Second, "the denied work", func() bool { return !c.exists(ns) && c.available(d, 2)() })
	})
}

// Either ReplicaSet may be planned first, so both images take both roles.
func TestReviewDenialOfOldPodsLetsARolloutFixThem(t *testing.T) {
	for _, images := range [][2]string{{"a", "b"}, {"b", "a"}} {
		reviewing(t, func(t *testing.T, c *testCluster, _ *atomic.Int32) {
			c.require("CREATE", "pods", "object.spec.containers[0].image == '"+images[1]+"'")
			d := testDeployment("web", 4)
			d.Spec.Template.Spec.Containers[0].Image = images[0]
			create(c, d)
			c.until(time.Second, "the denial", c.hasEvent("FailedCreate", "'rule'"))
			edit(c, d, func(d *appsv1.Deployment) { d.Spec.Template.Spec.Containers[0].Image = images[1] })
			edit(c, testNamespace("default"), func(*corev1.Namespace) {}) // the denial is forgotten
			c.until(time.Minute, "the rollout", c.available(d, 4))
		})
	}
}

func TestReviewStoresNoUpdateThatAMutationUndoes(t *testing.T) {
	reviewing(t, func(t *testing.T, c *testCluster, _ *atomic.Int32) {
		c.mutate("*", "endpoints", "/metadata/labels/team", "'a'")
		create(c, testService("web", intstr.FromInt32(80)))
		e := &corev1.Endpoints{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "web"}}
		time.Sleep(time.Second)
		before := read(c, e)
		time.Sleep(6 * time.Second)
		if after := read(c, e); after.ResourceVersion != before.ResourceVersion || after.Labels["team"] != "a" {
			t.Fatalf("version %s became %s, labels %v", before.ResourceVersion, after.ResourceVersion, after.Labels)
		}
		create(c, testDeployment("web", 1))
		c.until(2*time.Second, "a real change", func() bool { return len(read(c, e).Subsets) == 1 })
	})
}

func TestReviewWaitsWhileStorageIsFull(t *testing.T) {
	reviewing(t, func(t *testing.T, c *testCluster, calls *atomic.Int32) {
		c.require("CREATE", "pods", "authorizer.path('/').check('get').allowed()")
		set := testReplicaSet("web", podBatch+1)
		set.Spec.Template.Annotations = map[string]string{"a": strings.Repeat("x", 30<<10)}
		create(c, set)
		time.Sleep(2 * time.Second)
		if n := calls.Load(); n < podBatch || n > 4*podBatch || len(c.pods("")) > 0 {
			t.Errorf("%d evaluations, %d pods", n, len(c.pods("")))
		}
	}, func(d *Deps) { d.Config.MaxStateBytes = 1 << 20 })
}

func TestReviewKeepsTheAutoscalersPeriod(t *testing.T) {
	var passes atomic.Int32
	reviewing(t, func(t *testing.T, c *testCluster, _ *atomic.Int32) {
		c.require("UPDATE", "deployments/scale", "true")
		d := create(c, testDeployment("web", 1))
		c.until(3*time.Second, "the pod", c.available(d, 1))
		create(c, testAutoscaler("web", 2, 3))
		if c.until(20*time.Second, "the minimum", c.available(d, 2)); passes.Load() != 1 {
			t.Errorf("%d passes in one period", passes.Load())
		}
		c.until(16*time.Second, "the next pass", func() bool { return passes.Load() > 1 })
	}, func(d *Deps) {
		d.Usage = func(context.Context, []string) (map[string]*wire.Usage, error) { passes.Add(1); return nil, nil }
	})
}
