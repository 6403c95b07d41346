package netsync

import (
	"fmt"
	"net/netip"
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/agent/network/address"
	"github.com/shepherd-project/shepherd/agent/network/pulse"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/vipstate"
)

type recordedHeartbeat struct {
	ownsVIP, unreachable bool
	probes               func() []wire.ProbeResult
}

func (h *recordedHeartbeat) SetVIPOwner(owner bool)                      { h.ownsVIP = owner }
func (h *recordedHeartbeat) SetUnreachable(unreachable bool)             { h.unreachable = unreachable }
func (h *recordedHeartbeat) SetProbes(results func() []wire.ProbeResult) { h.probes = results }

type recordedServers struct{ ips, avoided []netip.Addr }

func (s *recordedServers) ServerIPs() []netip.Addr { return s.ips }
func (s *recordedServers) Avoid(ip netip.Addr)     { s.avoided = append(s.avoided, ip) }
func (s *recordedServers) Readmit(ip netip.Addr) {
	s.avoided = slices.DeleteFunc(s.avoided, func(a netip.Addr) bool { return a == ip })
}

type recordedSteering struct {
	nodes   map[string]bool
	servers map[netip.Addr]bool
}

func (s *recordedSteering) setUnreachable(nodes map[string]bool)         { s.nodes = nodes }
func (s *recordedSteering) setSilentServers(servers map[netip.Addr]bool) { s.servers = servers }

type recordedStandby struct {
	noStandby
	isolated bool
}

func (s *recordedStandby) setIsolated(isolated bool) { s.isolated = isolated }

// In a large cluster, the standby is rarely among the observers of the VIP's owner.
func TestStandbyExpectsTheVIPOfASilentOwner(t *testing.T) {
	var nodes []*corev1.Node
	others := map[netip.Addr]string{}
	for i := range 100 {
		node := &corev1.Node{}
		node.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}
		node.Name = fmt.Sprint("n", i)
		if nodes = append(nodes, node); i > 0 {
			others[netip.AddrFrom4([4]byte{192, 0, 2, byte(i)})] = node.Name
		}
	}
	subjects := wire.NewObserverRing(nodes).Subjects("n0")
	owner := nodes[slices.IndexFunc(nodes, func(n *corev1.Node) bool { return n.Name != "n0" && !slices.Contains(subjects, n.Name) })].Name
	vips, err := NewVIPs(VIPConfig{
		NodeName: "n0", Keeper: address.Config{Dir: t.TempDir()}, Unacknowledged: func() time.Duration { return 0 },
	})
	if err != nil {
		t.Fatal(err)
	}
	next, foreign := netip.MustParseAddr("192.0.2.200"), netip.MustParseAddr("192.0.2.201")
	vips.all = map[netip.Addr]assignment{
		next:    {owner: owner, Failover: vipstate.Failover{Standby: "n0"}},
		foreign: {owner: owner, Failover: vipstate.Failover{Standby: "n99"}},
	}
	beat := &recordedHeartbeat{}
	o := newObserver(&Config{NodeName: "n0", Heartbeat: beat, Servers: &recordedServers{}}, &recordedSteering{}, vips)
	o.setNodes(nodes, others)

	now := time.Unix(0, 0)
	var replies []netip.Addr
	run := func(d time.Duration, silent string) map[netip.Addr]address.Claim {
		for end := now.Add(d); !now.After(end); {
			probes, wait := o.watch.Step(now, replies)
			replies = slices.DeleteFunc(probes, func(ip netip.Addr) bool { return others[ip] == silent })
			now = now.Add(wait)
		}
		return vips.claimsLocked()
	}
	if claims := run(time.Second, ""); claims[next].Expected {
		t.Error("it expects the VIP of an owner that responds")
	}
	if claims := run(350*time.Millisecond, owner); !claims[next].Expected || claims[foreign].Expected {
		t.Errorf("beside a silent owner, the claims are %+v", claims)
	}
	if beat.probes != nil && len(beat.probes()) > 0 {
		t.Errorf("it reports a node that is not its subject: %v", beat.probes())
	}
	if claims := run(time.Second, ""); claims[next].Expected {
		t.Error("it expects the VIP after the owner's return")
	}
}

func TestObserver(t *testing.T) {
	ip := func(i int) netip.Addr { return netip.AddrFrom4([4]byte{192, 0, 2, byte(i)}) }
	var nodes []*corev1.Node
	others := map[netip.Addr]string{}
	for i := range 4 {
		node := &corev1.Node{Status: corev1.NodeStatus{Conditions: []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}}}
		node.Name = fmt.Sprint("n", i)
		if nodes = append(nodes, node); i > 0 {
			others[ip(i)] = node.Name
		}
	}
	beat, servers := &recordedHeartbeat{}, &recordedServers{ips: []netip.Addr{ip(1), ip(2)}}
	steered := &recordedSteering{}
	vips := &recordedStandby{}
	o := newObserver(&Config{NodeName: "n0", Heartbeat: beat, Servers: servers}, steered, vips)
	o.setNodes(nodes, others)
	for _, step := range []struct {
		name   string
		states [3]wire.ProbeState // of n1 to n3
		want   string             // the report, the avoided servers and nodes, and the isolation
	}{
		{"a server is late", [3]wire.ProbeState{"suspect"}, "[n1 suspect] [192.0.2.1] map[] false"},
		{"and fails", [3]wire.ProbeState{"failed"}, "[n1 failed] [192.0.2.1] map[n1:true] false"},
		{"and returns", [3]wire.ProbeState{}, "[] [] map[] false"},
		{"no ICMP", [3]wire.ProbeState{"unknown", "unknown", "unknown"}, "[n1 unknown n2 unknown n3 unknown] [] map[] false"},
		{"two are off after a power cut", [3]wire.ProbeState{"", "absent", "absent"}, "[n2 unknown n3 unknown] [] map[n2:true n3:true] false"},
		{"most are gone", [3]wire.ProbeState{"", "failed", "failed"}, "[n2 suspect n3 suspect] [192.0.2.2] map[n2:true n3:true] false"},
		{"they return", [3]wire.ProbeState{}, "[] [] map[] false"},
		{"this node is cut off", [3]wire.ProbeState{"failed", "failed", "failed"}, "[n1 suspect n2 suspect n3 suspect] [] map[n1:true n2:true n3:true] true"},
	} {
		silent := map[netip.Addr]pulse.Silence{}
		for i, state := range step.states {
			if state != "" {
				silent[ip(i+1)] = pulse.Silence{Name: others[ip(i+1)], State: state, Since: time.Now()}
			}
		}
		o.setSilent(silent)
		if steered.servers[ip(1)] != (step.states[0] == wire.ProbeFailed) || steered.servers[ip(3)] {
			t.Errorf("%s: pods avoid the servers at %v", step.name, steered.servers)
		}
		var report []string
		for _, r := range beat.probes() {
			report = append(report, r.Node, string(r.State))
		}
		if got := fmt.Sprint(report, servers.avoided, steered.nodes, vips.isolated); got != step.want {
			t.Errorf("%s: %s, want %s", step.name, got, step.want)
		}
	}
	wire.SetVerdict(nodes[0], wire.Lost, time.Now())
	o.setNodes(nodes, others)
	if !beat.unreachable || len(beat.probes()) > 0 || vips.isolated {
		t.Errorf("a lost node must speed up its heartbeat, and report nobody: %t, %v", beat.unreachable, beat.probes())
	}
}
