package controllers

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	apiregistrationv1 "k8s.io/kube-aggregator/pkg/apis/apiregistration/v1"
)

// Operators for tenants own namespaces. Content that outlived one would go to the next of its name.
func TestGarbageCollectorLeavesNamespacesToBeEmptied(t *testing.T) {
	gone := []metav1.OwnerReference{{APIVersion: "v1", Kind: "Node", Name: "gone", UID: "gone"}}
	loseOwner := func(c *testCluster, ns *corev1.Namespace) {
		edit(c, ns, func(ns *corev1.Namespace) { ns.OwnerReferences = gone })
	}
	for name, begin := range map[string]func(*testCluster, *corev1.Namespace){
		"owned":      loseOwner,
		"foreground": func(c *testCluster, ns *corev1.Namespace) { remove(c, ns, metav1.FinalizerDeleteDependents) },
		"orphan":     func(c *testCluster, ns *corev1.Namespace) { remove(c, ns, metav1.FinalizerOrphanDependents) },
	} {
		bubble(t, func(t *testing.T, c *testCluster) {
			ns := create(c, &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: name}})
			secret := create(c, &corev1.Secret{ObjectMeta: metav1.ObjectMeta{Namespace: name, Name: "a"}})
			begin(c, ns)
			if c.settle(planGarbage); read(c, ns).Status.Phase != corev1.NamespaceTerminating {
				t.Errorf("%s: not terminating", name)
			}
			if c.settle(planNamespaces); c.exists(ns) || c.exists(secret) {
				t.Errorf("%s: the namespace or its Secret is left", name)
			}
		})
	}
	bubble(t, func(t *testing.T, c *testCluster) {
		ns := &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "default"}}
		loseOwner(c, ns)
		c.settle(planGarbage)
		if ns = read(c, ns); ns.DeletionTimestamp != nil || len(ns.OwnerReferences) > 0 {
			t.Errorf("system namespace: %+v", ns.ObjectMeta)
		}
	})
}

func TestGarbageCollectorKeepsDependentsOfUnreadableOwners(t *testing.T) {
	bubble(t, func(t *testing.T, c *testCluster) {
		crd := defineWidgets(c, "widgets", planDefinitions)
		widget := createWidget(c, "a", 1)
		pod := createPodOf(c, widget) // as v1alpha1
		stays := func(why string) {
			t.Helper()
			if c.settle(planGarbage); !c.exists(pod) {
				t.Fatalf("collected although %s", why)
			}
		}
		edit(c, crd, func(crd *testCRD) { crd.Spec.Versions[0].Served = false })
		stays("its owner is only unserved")
		create(c, &apiregistrationv1.APIService{ObjectMeta: metav1.ObjectMeta{Name: "v1alpha1.example.com"}, Spec: apiregistrationv1.APIServiceSpec{
			Group: "example.com", Version: "v1alpha1", Service: &apiregistrationv1.ServiceReference{Namespace: "default", Name: "api"},
		}})
		remove(c, widget)
		stays("an extension API server has its owner")
		remove(c, crd)
		if c.settle(planDefinitions); c.exists(crd) {
			t.Error("the CRD waits for a dependent that is never collected")
		}
		stays("its owner's kind is unknown")
	})
}
