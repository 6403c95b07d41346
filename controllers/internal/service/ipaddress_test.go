package service

import (
	"fmt"
	"slices"
	"testing"

	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/controllers/internal/garbage"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
	"github.com/shepherd-project/shepherd/fsm"
)

func testAddress(ip, resource, name string) *networkingv1.IPAddress {
	return &networkingv1.IPAddress{ObjectMeta: metav1.ObjectMeta{Name: ip}, Spec: networkingv1.IPAddressSpec{
		ParentRef: &networkingv1.ParentReference{Resource: resource, Namespace: "default", Name: name}}}
}

// addresses are all IPAddresses: whose they are, and the label of the Services' ones.
func addresses(c *plantest.Cluster) (lines []string) {
	for _, a := range plantest.All[*networkingv1.IPAddress](c, res.IPAddresses, "") {
		lines = append(lines, fmt.Sprintf("%s %s/%s %s", a.Name, a.Spec.ParentRef.Resource, a.Spec.ParentRef.Name, a.Labels[networkingv1.LabelManagedBy]))
	}
	return lines
}

func TestIPAddressesTellWhichServiceHasWhich(t *testing.T) {
	const web, keeper = "10.43.1.1", " ipallocator.k8s.io"
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		// As it is after the upgrade from a version without IPAddresses.
		service := plantest.Service("web", intstr.FromInt32(80))
		service.Spec.ClusterIP, service.Spec.ClusterIPs = web, []string{web}
		service = plantest.Create(c, service)
		c.Settle(Plan)
		address := testAddress(web, "services", "web")
		want := func(when string, want ...string) {
			t.Helper()
			c.Settle(planIPAddresses)
			c.Settle(garbage.Plan)
			if got := addresses(c); !slices.Equal(got, want) {
				t.Errorf("%s: IPAddresses %q, want %q", when, got, want)
			}
		}
		want("a Service", web+" services/web"+keeper)
		if a := plantest.Read(c, address); a.UID == "" || len(resource.ForObject(a).Validate(a)) > 0 {
			t.Errorf("the API would refuse %+v", a)
		}
		plantest.Remove(c, plantest.Read(c, address))
		want("somebody has deleted it", web+" services/web"+keeper)
		plantest.Edit(c, address, func(a *networkingv1.IPAddress) { a.Labels = nil })
		want("somebody has taken its label", web+" services/web"+keeper)
		plantest.Edit(c, address, func(a *networkingv1.IPAddress) { a.Spec.ParentRef.Name = "former" })
		want("it was that of another Service", web+" services/web"+keeper)

		mine := plantest.Create(c, testAddress("10.43.1.2", "services", "planned"))
		want("one of a user", web+" services/web"+keeper, "10.43.1.2 services/planned ")
		if held := c.Store.View().Get(resource.ClusterIPKey(mine.Name)); held == nil || held.UID != string(mine.UID) {
			t.Errorf("the address of a user's IPAddress is reserved by %+v", held)
		}
		// A server of an earlier version leads for a while, and finds no holder of that address.
		c.MustApply((&plan.Change{}).AddOp(fsm.Op{Verb: fsm.Delete, Key: resource.ClusterIPKey(mine.Name), UID: string(mine.UID)}))
		want("its address was released", web+" services/web"+keeper, "10.43.1.2 services/planned ")
		c.MustApply((&plan.Change{}).AddOp(fsm.Op{Verb: fsm.Delete, Key: resource.ClusterIPKey(mine.Name), UID: string(mine.UID)}))
		thief := plantest.Service("thief", intstr.FromInt32(80))
		thief.Spec.ClusterIP, thief.Spec.ClusterIPs = mine.Name, []string{mine.Name}
		thief = plantest.Create(c, thief)
		c.Settle(Plan)
		c.Settle(garbage.Plan)
		if held := c.Store.View().Get(resource.ClusterIPKey(mine.Name)); held == nil || held.UID != string(thief.UID) {
			t.Errorf("the address of a Service is reserved by %+v", held)
		}
		want("a Service got it meanwhile", web+" services/web"+keeper, "10.43.1.2 services/thief"+keeper)
		plantest.Remove(c, thief)
		c.Settle(garbage.Plan)
		want("that Service is gone", web+" services/web"+keeper)

		mine = plantest.Create(c, testAddress("10.43.1.2", "services", "planned"))
		plantest.Remove(c, service)
		c.Settle(garbage.Plan)
		want("the Service is gone", "10.43.1.2 services/planned ")
		plantest.Remove(c, mine)
		want("all are gone")
		if c.Store.View().Get(resource.ClusterIPKey(mine.Name)) != nil {
			t.Error("the address of an IPAddress that is gone is still reserved")
		}
	})
}
