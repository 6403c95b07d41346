package bootstrap

import (
	"net/netip"
	"testing"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
)

const customCIDRs = "{[10.64.0.0/10] [172.20.0.0/16]}"

// bootstrapCustom creates a cluster with CIDRs of its own, and leaves the leader with the defaults.
func bootstrapCustom(c *plantest.Cluster) (giveCIDRs func()) {
	defaults := c.Config
	giveCIDRs = func() {
		c.Config.ClusterCIDR, c.Config.ServiceCIDR = netip.MustParsePrefix("10.64.0.0/10"), netip.MustParsePrefix("172.20.0.0/16")
		c.Config.DefaultCIDRs = false
	}
	giveCIDRs()
	c.Config.NodeMask = 26
	c.Settle(Plan)
	c.Config = defaults
	c.Config.DefaultCIDRs = true
	return giveCIDRs
}

func wantMask(t *testing.T, c *plantest.Cluster, want int) {
	t.Helper()
	w := c.World()
	if got := w.NodeMaskOf(w.CIDRs().Pods[0]); got != want {
		t.Errorf("the node mask is %d, want %d", got, want)
	}
}

func TestLeaderWithoutTheSettingsKeepsTheClustersCIDRs(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		bootstrapCustom(c)
		wantCIDRs(t, c, customCIDRs, "")
		wantMask(t, c, 26)

		c.Config.DefaultCIDRs = false // it was given other values
		wantCIDRs(t, c, customCIDRs, "restart it with --cluster-cidr 10.64.0.0/10 --service-cidr 172.20.0.0/16")
	})
}

func TestUpgradedClusterIsRecordedOnlyByALeaderThatFitsIt(t *testing.T) {
	// With v0.11.0, the last leader may have been one without the settings, and have given w2 its pod CIDR.
	for _, published := range []string{"172.20.0.0/16", "10.43.0.0/16"} {
		plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
			giveCIDRs := bootstrapCustom(c)
			record := &networkingv1.ServiceCIDR{ObjectMeta: metav1.ObjectMeta{Name: kubernetesService}}
			plantest.Edit(c, record, func(r *networkingv1.ServiceCIDR) { r.Annotations, r.Spec.CIDRs = nil, []string{published} })
			plantest.Create(c, &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "w1"}, Spec: corev1.NodeSpec{PodCIDR: "10.64.0.0/26"}})
			plantest.Create(c, &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "w2"}, Spec: corev1.NodeSpec{PodCIDR: "10.42.0.0/24"}})

			wantCIDRs(t, c, "{[10.42.0.0/16] ["+published+"]}", "no node gets a pod CIDR")
			if got := plantest.Read(c, record).Annotations; len(got) > 0 {
				t.Errorf("a leader without the settings has recorded %v", got)
			}
			defaults := c.Config
			giveCIDRs()
			wantCIDRs(t, c, customCIDRs, "")
			c.Config = defaults
			wantCIDRs(t, c, customCIDRs, "")
			wantMask(t, c, 26)
		})
	}
}
