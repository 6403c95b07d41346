package bootstrap

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/controllers/internal/deployment"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
	"github.com/shepherd-project/shepherd/controllers/internal/runner"
)

// withRootCA is Plan in a cluster with that certificate.
func withRootCA(pem string) plan.Func { return plantest.Gathering(serverInfo{rootCA: pem}, Plan) }

// Every namespace has the CA's certificate. It comes back when it is deleted, is put right
// when it was edited, and follows a renewal.
func TestRootCA(t *testing.T) {
	t.Run("sa-root-ca-configmap", func(t *testing.T) {
		plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
			plantest.Create(c, plantest.Namespace("shop"))
			c.Settle(withRootCA("old"))
			at := func(namespace string) *corev1.ConfigMap {
				return &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: "kube-root-ca.crt"}}
			}
			plantest.Edit(c, at("shop"), func(cm *corev1.ConfigMap) { cm.Data["ca.crt"], cm.Data["more"] = "forged", "x" })
			plantest.Remove(c, at("kube-system"))
			for _, pem := range []string{"old", "renewed"} {
				c.Settle(withRootCA(pem))
				for _, namespace := range append(resource.SystemNamespaces(), "shop") {
					if got := plantest.Read(c, at(namespace)).Data; len(got) != 1 || got["ca.crt"] != pem {
						t.Errorf("namespace %s has %v, want %q", namespace, got, pem)
					}
				}
			}
		})
	})
}

// `sheepctl cluster rotate-ca` waits for the pods' CA file.
func TestNewCAWaitsForNoTick(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		plantest.Create(c, plantest.Namespace("shop"))
		pem := "old"
		ca := func() string { return pem }
		controller := Controller(&c.Config, APIServers{RootCA: ca, FrontProxyCA: ca})
		r := runner.New(c.Env(), controller)
		plantest.WithoutTicks(r)
		c.Drain([]*runner.Runner{r})

		polled := controller.Poll()
		pem = "new"
		if controller.Poll() == polled {
			t.Error("the new CA starts no reconcile")
		}
		c.Drain([]*runner.Runner{r})
		file := plantest.Read(c, &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: resource.RootCAConfigMap}})
		if got := file.Data[resource.RootCAKey]; got != pem {
			t.Errorf("the namespace has the CA %q", got)
		}
	})
}

// TestPodTokensWaitForTheUpgrade: pods get tokens once every server and every node can deal
// with them. Accounts that an earlier version never asked for are made first.
func TestPodTokensWaitForTheUpgrade(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		given := func() bool {
			c.Settle(Plan)
			return c.Store.View().Get(resource.PodTokensKey) != nil
		}
		node := plantest.Create(c, plantest.Node("w1"))
		set := plantest.ReplicaSet("web", 1)
		set.Spec.Template.Spec.ServiceAccountName = "forgotten"
		plantest.Create(c, set)
		if given() {
			t.Error("before the node is upgraded")
		}
		plantest.Edit(c, node, func(n *corev1.Node) { n.Status.DeclaredFeatures = []string{resource.FeatureTokens} })
		if !given() {
			t.Fatal("not after the upgrade")
		}
		plantest.Read(c, &corev1.ServiceAccount{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "forgotten"}})
		c.Settle(deployment.Plan)
		if pod := c.Pods("default")[0]; len(pod.Spec.Volumes) != 1 || pod.Spec.ServiceAccountName != "forgotten" {
			t.Errorf("a pod of account %q with %d volumes", pod.Spec.ServiceAccountName, len(pod.Spec.Volumes))
		}
		late := plantest.ReplicaSet("late", 1)
		late.Spec.Template.Spec.ServiceAccountName = "late"
		plantest.Create(c, late)
		c.Settle(deployment.Plan)
		if n := len(c.Pods("default")); n != 1 {
			t.Errorf("%d pods, one of them without its account", n)
		}
		plantest.Create(c, &corev1.ServiceAccount{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "late"}})
		c.Settle(deployment.Plan)
		if n := len(c.Pods("default")); n != 2 {
			t.Errorf("%d pods once the account is there", n)
		}
	})
}
