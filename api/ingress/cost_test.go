package ingress

import (
	"fmt"
	"runtime"
	"testing"

	"k8s.io/apimachinery/pkg/util/json"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/shepherd-project/shepherd/api/ingress/routetable"
)

// node derives tables and patches as an ingress node does.
type node struct {
	*cluster
	tracker   Tracker
	endpoints EndpointTracker
	table     *routetable.Table
	// allocated counts the bytes of all updates.
	allocated uint64
}

// newNode has routes with a host name and a Service each, and their record.
func newNode(t *testing.T, routes int) *node {
	n := &node{cluster: newCluster(t), table: &routetable.Table{}}
	for range routes {
		n.addIngress()
	}
	n.settle()
	n.update()
	return n
}

func (n *node) addIngress() {
	number := len(n.Ingresses)
	n.ingress(fmt.Sprint("a/i", number), fmt.Sprintf("i%d.example.com/=s%[1]d", number))
}

// record writes the grants of the last update, as the leader would.
func (n *node) record() {
	record := n.Records[0].DeepCopy()
	record.Data = n.result.Grants["a"].Data()
	n.Records[0] = record
}

func (n *node) update() *routetable.Patch {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	n.result = n.tracker.Update(&n.Input)
	table := n.endpoints.Update(n.result, func(Name) []*Slice { return nil })
	patch := routetable.Diff(n.table, table)
	runtime.ReadMemStats(&after)
	n.table = table
	n.allocated += after.TotalAlloc - before.TotalAlloc
	return patch
}

// Only a few lists of pointers are copied whole.
func TestANewRouteCopiesNoMapAndParsesNoRecord(t *testing.T) {
	const few, many = 200, 2000
	const budget = 64  // bytes for each other route
	const changes = 64 // so that each map is merged once
	bytesPerChange := func(routes int) int {
		n := newNode(t, routes)
		for change := range 1 + changes {
			if change == 1 { // the first one has merged the maps of the first build
				n.allocated = 0
			}
			n.addIngress()
			n.update()
			n.record()
			n.update()
		}
		return int(n.allocated) / changes
	}
	growth := (bytesPerChange(many) - bytesPerChange(few)) / (many - few)
	t.Logf("a new route allocates %d bytes for each other route", growth)
	if growth > budget {
		t.Errorf("the budget is %d bytes", budget)
	}
}

func TestAPatchHasOnlyTheHostsThatDiffer(t *testing.T) {
	n := newNode(t, 20)
	expectHosts := func(change string, want int) {
		t.Helper()
		for _, runs := range n.update().Hosts {
			got := 0
			for _, run := range runs {
				got += len(run.New)
			}
			if got != want {
				t.Errorf("after %s, the patch of a listener has %d hosts, want %d", change, got, want)
			}
		}
	}
	n.addIngress()
	expectHosts("a new route", 1)
	n.record()
	expectHosts("its record", 0)
	n.Ingresses[3] = n.Ingresses[3].DeepCopy()
	n.Ingresses[3].Spec.Rules[0].HTTP.Paths[0].Path = "/other"
	expectHosts("an edit", 1)
}

//gate:norace because the detector makes sync.Pool drop items at random
func TestAnHTTPRouteWithoutSessionsIsParsedOnce(t *testing.T) {
	text := []byte(`{"spec": {"hostnames": ["a.test"], "rules": [{"backendRefs": [{"name": "web", "port": 80}]}]}}`)
	allocations := func(unmarshal func([]byte, any) error) float64 {
		return testing.AllocsPerRun(100, func() { check(t, unmarshal(text, &gatewayv1.HTTPRoute{})) })
	}
	if got, once := allocations(Unmarshal), allocations(json.Unmarshal); got > once {
		t.Errorf("it allocates %v times, and one parse %v times", got, once)
	}
}
