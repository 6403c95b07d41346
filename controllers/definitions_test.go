package controllers

import (
	"slices"
	"testing"
	"time"

	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	"k8s.io/apiextensions-apiserver/pkg/apihelpers"
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/controllers/internal/workqueue"
)

type testCRD = apiextensionsv1.CustomResourceDefinition

// defineWidgets creates a CRD of the kind Widget, and settles the planner that establishes it.
func defineWidgets(c *testCluster, plural string, planner plannerFunc) *testCRD {
	crd := create(c, &testCRD{ObjectMeta: metav1.ObjectMeta{Name: plural + ".example.com"}, Spec: apiextensionsv1.CustomResourceDefinitionSpec{
		Group: "example.com", Scope: apiextensionsv1.NamespaceScoped, Names: apiextensionsv1.CustomResourceDefinitionNames{Plural: plural, Kind: "Widget"},
		Versions: []apiextensionsv1.CustomResourceDefinitionVersion{{Name: "v1", Served: true, Storage: true, Subresources: &apiextensionsv1.CustomResourceSubresources{
			Scale: &apiextensionsv1.CustomResourceSubresourceScale{SpecReplicasPath: ".spec.size", StatusReplicasPath: ".status.size", LabelSelectorPath: new(".status.selector")},
		}}},
	}})
	c.settle(planner)
	return crd
}

func createWidget(c *testCluster, name string, size int64, finalizers ...string) *resource.Custom {
	w := c.decoder.Kinds(c.store.View()).Definition("widgets.example.com").Storage.New().(*resource.Custom)
	w.Namespace, w.Name, w.Finalizers = "default", name, finalizers
	w.Content = map[string]any{"spec": map[string]any{"size": size}, "status": map[string]any{"selector": "app=web"}}
	return create(c, w)
}

func createPodOf(c *testCluster, owner *resource.Custom) *corev1.Pod {
	pod := testPod(owner.Name, map[string]string{"app": "web"})
	pod.OwnerReferences = []metav1.OwnerReference{*metav1.NewControllerRef(owner, owner.GroupVersionKind().GroupKind().WithVersion("v1alpha1"))}
	return create(c, pod)
}

func TestCRDDeletion(t *testing.T) {
	bubble(t, func(t *testing.T, c *testCluster) {
		crd := defineWidgets(c, "widgets", planDefinitions)
		plain, held := createWidget(c, "plain", 1), createWidget(c, "held", 1, "example.com/hold")
		pod := createPodOf(c, plain)
		sweep := workqueue.Sweep{Resources: collected(), More: customResources}
		if sweep.Restart(); !slices.Contains(sweep.Next(c.store.View(), 1000), keyOf(plain)) {
			t.Error("the sweep misses custom objects")
		}
		want := func(want ...bool) {
			t.Helper()
			c.settle(planDefinitions)
			if got := []bool{c.exists(plain), c.exists(held), c.exists(pod), c.exists(crd)}; !slices.Equal(got, want) {
				t.Fatalf("plain, held, pod, CRD exist: %v, want %v", got, want)
			}
		}
		c.settle(planGarbage)
		want(true, true, true, true)
		remove(c, crd)
		want(false, true, true, true)
		c.must((&change{}).dropFinalizer(read(c, held), "example.com/hold"))
		want(false, false, true, true)
		c.settle(planGarbage)
		want(false, false, false, false)

		defineWidgets(c, "widgets", planDefinitions)
		createWidget(c, "held", 1, "example.com/hold")
		c.must((&change{}).remove(read(c, crd))) // by force
		want(false, false, false, false)
	})
}

func TestCRDNameConflicts(t *testing.T) {
	bubble(t, func(t *testing.T, c *testCluster) {
		first, second, third := defineWidgets(c, "widgets", planDefinitions), defineWidgets(c, "xs", planDefinitions), defineWidgets(c, "ys", planDefinitions)
		served := func(crd *testCRD) bool {
			return apihelpers.IsCRDConditionTrue(read(c, crd), apiextensionsv1.Established)
		}
		// As if both had been created at the same time.
		edit(c, second, func(crd *testCRD) { new(resource.Registry).Establish(crd, time.Now()) })
		if c.settle(planDefinitions); !served(first) || served(second) || served(third) {
			t.Error("the oldest CRD does not have the kind for itself")
		}
		remove(c, first)
		if c.settle(planDefinitions); served(second) == served(third) {
			t.Error("not exactly one CRD has got the free kind")
		}
	})
}

func TestAutoscalerOfCustomKind(t *testing.T) {
	scalingTest(t, 2, func(hpa *autoscalingv2.HorizontalPodAutoscaler) {
		hpa.Spec.ScaleTargetRef.APIVersion, hpa.Spec.ScaleTargetRef.Kind = "example.com/v1", "Widget"
	}, func(s *scaling) {
		s.look()
		s.says(autoscalingv2.AbleToScale, corev1.ConditionFalse, "FailedGetScale")
		defineWidgets(s.testCluster, "widgets", planDefinitions)
		widget := createWidget(s.testCluster, "web", 2)
		edit(s.testCluster, widget, func(w *resource.Custom) { w.Labels = map[string]string{resource.LabelManagedBy: "Helm"} })
		s.load = 200
		s.look()
		if got := read(s.testCluster, widget); got.Content["spec"].(map[string]any)["size"] != int64(4) || got.Generation != 3 {
			s.t.Errorf("generation %d: %v", got.Generation, got.Content)
		} else if len(got.ManagedFields) != 1 || got.ManagedFields[0].Subresource != "scale" {
			s.t.Errorf("managed fields: %v", got.ManagedFields)
		}
	})
}

func TestBudgetOfCustomKind(t *testing.T) {
	bubble(t, func(t *testing.T, c *testCluster) {
		defineWidgets(c, "widgets", planDefinitions)
		createPodOf(c, createWidget(c, "web", 5))
		budget := create(c, &policyv1.PodDisruptionBudget{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "web"},
			Spec: policyv1.PodDisruptionBudgetSpec{Selector: &metav1.LabelSelector{}, MaxUnavailable: new(intstr.FromInt32(1))}})
		c.settle(planDisruptionBudgets)
		if s := read(c, budget).Status; s.ExpectedPods != 5 || s.DesiredHealthy != 4 {
			t.Errorf("%+v", s)
		}
	})
}
