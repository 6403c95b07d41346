package nodelifecycle

import (
	"fmt"
	"net/netip"
	"testing"

	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
)

func TestNodesGainASecondPodCIDR(t *testing.T) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		old := c.ReadyNodes("a")[0]
		c.Settle(Plan)
		c.Config.SecondaryClusterCIDR, c.Config.SecondaryServiceCIDR = netip.MustParsePrefix("fd00:1::/48"), netip.MustParsePrefix("fd00:2::/112")
		plantest.Create(c, &networkingv1.ServiceCIDR{
			ObjectMeta: metav1.ObjectMeta{Name: "kubernetes", Annotations: map[string]string{wire.AnnotationClusterCIDR: "10.42.0.0/16,fd00:1::/48"}},
			Spec:       networkingv1.ServiceCIDRSpec{CIDRs: []string{"10.43.0.0/16", "fd00:2::/112"}},
		})
		fresh := c.ReadyNodes("b")[0]
		c.Settle(Plan)
		if got := fmt.Sprint(plantest.Read(c, old).Spec.PodCIDRs, plantest.Read(c, fresh).Spec.PodCIDRs); got != "[10.42.0.0/24 fd00:1::/64] [10.42.1.0/24 fd00:1:0:1::/64]" {
			t.Error(got)
		}
		if held := c.Store.View().Get(resource.PodCIDRKey("fd00:1::/64")); held == nil || held.UID != string(old.UID) {
			t.Errorf("reservation %+v", held)
		}
	})
}
