package controllers

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/fsm"
)

// withRootCA is planBootstrap in a cluster with that certificate.
func withRootCA(pem string) plannerFunc { return gathering(serverInfo{rootCA: pem}, planBootstrap) }

// Every namespace has the CA's certificate. It comes back when it is deleted, is put right
// when it was edited, and follows a renewal.
func TestRootCA(t *testing.T) {
	t.Run("sa-root-ca-configmap", func(t *testing.T) {
		bubble(t, func(t *testing.T, c *testCluster) {
			create(c, testNamespace("shop"))
			c.settle(withRootCA("old"))
			at := func(namespace string) *corev1.ConfigMap {
				return &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: "kube-root-ca.crt"}}
			}
			edit(c, at("shop"), func(cm *corev1.ConfigMap) { cm.Data["ca.crt"], cm.Data["more"] = "forged", "x" })
			remove(c, at("kube-system"))
			for _, pem := range []string{"old", "renewed"} {
				c.settle(withRootCA(pem))
				for _, namespace := range append(systemNamespaces, "shop") {
					if got := read(c, at(namespace)).Data; len(got) != 1 || got["ca.crt"] != pem {
						t.Errorf("namespace %s has %v, want %q", namespace, got, pem)
					}
				}
			}
		})
	})
}

// TestPodTokensWaitForTheUpgrade: pods get tokens once every server and every node can deal
// with them. Accounts that an earlier version never asked for are made first.
func TestPodTokensWaitForTheUpgrade(t *testing.T) {
	bubble(t, func(t *testing.T, c *testCluster) {
		given := func() bool {
			c.settle(planBootstrap)
			return c.store.View().Get(resource.PodTokensKey) != nil
		}
		node := create(c, testNode("w1"))
		set := testReplicaSet("web", 1)
		set.Spec.Template.Spec.ServiceAccountName = "forgotten"
		create(c, set)
		if given() {
			t.Error("before the servers are upgraded")
		}
		c.must((&change{}).op(fsm.Op{Verb: fsm.Create, Key: fsm.LevelKey, UID: "level", Data: fsm.LevelData(fsm.LevelTokens)}))
		if given() {
			t.Error("before the node is upgraded")
		}
		edit(c, node, func(n *corev1.Node) { n.Status.DeclaredFeatures = []string{resource.FeatureTokens} })
		if !given() {
			t.Fatal("not after the upgrade")
		}
		read(c, &corev1.ServiceAccount{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "forgotten"}})
		c.settle(planReplication)
		if pod := c.pods("default")[0]; len(pod.Spec.Volumes) != 1 || pod.Spec.ServiceAccountName != "forgotten" {
			t.Errorf("a pod of account %q with %d volumes", pod.Spec.ServiceAccountName, len(pod.Spec.Volumes))
		}
		late := testReplicaSet("late", 1)
		late.Spec.Template.Spec.ServiceAccountName = "late"
		create(c, late)
		c.settle(planReplication)
		if n := len(c.pods("default")); n != 1 {
			t.Errorf("%d pods, one of them without its account", n)
		}
		create(c, &corev1.ServiceAccount{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "late"}})
		c.settle(planReplication)
		if n := len(c.pods("default")); n != 2 {
			t.Errorf("%d pods once the account is there", n)
		}
	})
}
