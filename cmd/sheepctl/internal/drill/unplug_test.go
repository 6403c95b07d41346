package drill

import (
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cmd/internal/machineid"
)

// machine is the process of a simulated server, whose cable the simulated network can pull.
type machine struct {
	immortal
	s    *simulation
	name string
}

func (m machine) Machine() (wire.FaultMachine, error) {
	if described, ok := m.s.machines.Load(m.name); ok {
		return described.(wire.FaultMachine), nil
	}
	return wire.FaultMachine{ID: m.name}, nil
}

func (m machine) Unplug(d time.Duration) error {
	if m.s.stuckCable.Load() {
		return errors.ErrUnsupported
	}
	m.s.net.Isolate(m.name+":1", []string{"s1:1", "s2:1", "s3:1", "client:1"}, true)
	time.Sleep(d)
	m.s.net.Heal()
	return nil
}

// chooseUnplug also slows the writers down, because these faults are long.
func (s *simulation) chooseUnplug() {
	s.choose(wire.FaultUnplug)
	s.cfg.Interval = time.Second
}

func TestUnplugServers(t *testing.T) {
	simulate(t, 3, func(s *simulation) {
		s.chooseUnplug()
		s.cfg.FaultDuration, s.cfg.Node = 4*time.Second, "s3"
		if r := s.wantVerdicts(); r.Fault.Server != "s3" || r.After != r.Before || len(r.Servers) != 3 || r.HealedMillis == nil {
			s.Errorf("a follower:%v", r)
		}
		s.cfg.Node = ""
		if r := s.wantVerdicts(); r.Fault.Server != "s1" || r.After.Name == "s1" || len(r.UnplannedElections) > 0 {
			s.Errorf("the leader:%v", r)
		}
		s.stuckCable.Store(true)
		s.cfg.Node = "s1"
		s.wantVerdicts("no-fault")
	})
}

func TestUnplugRefusals(t *testing.T) {
	simulate(t, 1, func(s *simulation) { s.post("s1", "unplug?server=s1", "needs three voters") })
	simulate(t, 3, func(s *simulation) {
		for query, want := range map[string]string{
			"": "either a node", "?server=s2&target=w1": "either a node", "?server=s9": "no server", "?target=w9": "does not respond",
			"?server=s2&duration=1h": "not a duration", "?server=s2&dryRun=true": "",
		} {
			s.post("s1", "unplug"+query, want)
		}
		s.post("s2", "unplug?server=s2", "not the leader")
		s.machines.Store("s3", wire.FaultMachine{ID: "s2"})
		s.post("s1", "unplug?server=s2", "run on the same machine")
		s.machines.Store("s3", wire.FaultMachine{ID: "s3", Addresses: []string{"s2"}}) // s2 is in a container there
		s.post("s1", "unplug?server=s3", "run on the same machine")
		s.machines.Store("s3", wire.FaultMachine{})
		s.post("s1", "unplug?server=s2", "s3 cannot tell")
		s.machines.Clear()

		s.chooseUnplug()
		s.cfg.Node = "w9"
		s.wantError(s.Context(), `no node or server "w9"`)
		if own, err := machineid.Get(); err == nil {
			s.machines.Store("s1", wire.FaultMachine{ID: own})
			s.cfg.Node = "s1"
			s.wantError(s.Context(), "s1 is the machine that runs this drill")
			s.cfg.Node, s.cfg.FaultDuration = "", time.Second
			if r := s.wantVerdicts(); r.Fault.Server == "s1" {
				s.Error("the drill chose its own machine")
			}
		}

		s.post("s1", "unplug?server=s2&duration=2s", "")
		s.post("s1", "unplug?server=s3", "another drill")
		time.Sleep(10 * time.Second)
		s.kill("s2")
		s.post("s1", "unplug?server=s3", "s2 is not healthy")
	})
}

func TestProbesMayFailOnlyJustAfterAnUnplug(t *testing.T) {
	simulate(t, 3, func(s *simulation) {
		var fault, failFrom, failUntil atomic.Int64
		s.cfg.Observe = func(now Snapshot) { fault.Store(max(now.Timeline.fault.UnixMilli(), 0)) }
		s.serveProbes(func() int {
			if since := time.Now().UnixMilli() - fault.Load(); since >= failFrom.Load() && since < failUntil.Load() {
				time.Sleep(4 * time.Second) // hides no other request
				return http.StatusGatewayTimeout
			}
			return http.StatusOK
		})
		s.chooseUnplug()
		s.cfg.Node, s.cfg.FaultDuration, s.cfg.MaxProbeGap = "s3", 3*time.Second, 1500*time.Millisecond
		failUntil.Store(1000)
		if r := s.wantVerdicts(); r.Probes[0].Failed < 10 || *r.lastFailedMillis() < 950 || *r.lastFailedMillis() > 1000 {
			s.Error(r)
		}
		failFrom.Store(3000) // when the machine returns
		failUntil.Store(3100)
		s.wantVerdicts("probe")
	})
}

func TestStallsAfterAnUnplug(t *testing.T) {
	at := func(seconds int64) time.Time { return time.Unix(seconds, 0) }
	p := Probe{attempts: []attempt{{at(9), at(13), nil}, {at(11), at(11), nil}, {at(20), at(23), nil}}}
	p.excuse(at(10), at(10), 2*time.Second)
	if p.Stalled != 1 || p.SlowestMillis != 3000 || p.LastFailedMillis != nil {
		t.Errorf("%+v", &p)
	}
}

func replicaOn(node, name, kind string) corev1.Pod {
	return corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: name, UID: types.UID(name),
		OwnerReferences: []metav1.OwnerReference{{Kind: kind, Name: kind, UID: types.UID(kind), Controller: new(true)}}},
		Spec: corev1.PodSpec{NodeName: node}, Status: corev1.PodStatus{Conditions: []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}}}}
}

func TestReplicasOverTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		pods := []corev1.Pod{replicaOn("w1", "a", "ReplicaSet"), replicaOn("w2", "b", "ReplicaSet"), replicaOn("w1", "db", "StatefulSet"),
			replicaOn("w1", "log", "DaemonSet"), replicaOn("w2", "spared", "ReplicationController")}
		rec := recorder{timeline: Timeline{Start: time.Now()}}
		ws, replacement, fault := newWorkloads("w1", pods, &rec), replicaOn("w3", "c", "ReplicaSet"), time.Now()
		for i, step := range []func(){
			func() { ws.setUnplugged(true) },
			func() { ws.setVerdict(wire.Lost) },
			func() { ws.change(func() { ws.observeLocked(&replacement, false) }) },
			func() { ws.setUnplugged(false) },
			func() { ws.setVerdict(wire.Reachable) },
			func() { ws.change(func() { ws.observeLocked(&pods[0], true) }) },
		} {
			step()
			if (ws.complete() == nil) != (i >= 4) {
				t.Errorf("step %d: %v", i, ws.complete())
			}
			time.Sleep(time.Second)
		}
		r := Report{Run: "a", Fault: FaultReport{Name: wire.FaultUnplug, Node: "w1"}, Replicas: ws.report(fault), Timeline: rec.snapshot(), NodeVerdicts: []NodeVerdict{{wire.Lost, 1000}}}
		var page strings.Builder
		if err := r.WriteHTML(&page); err != nil || len(r.Replicas) != 2 || !strings.Contains(page.String(), "Ready replicas") || !r.Timeline.has(eventReplicas) {
			t.Errorf("%v: %s", err, &page)
		}
		for _, want := range []string{
			"shop/ReplicaSet: 2 Ready, 1 at 0 ms, 2 at 2.0 s, 3 at 4.0 s, 2 at 5.0 s; replaced after 2.0 s",
			"shop/StatefulSet: 1 Ready, 0 at 0 ms, 1 at 4.0 s; not replaced", "Lost at 1.0 s",
		} {
			if !strings.Contains(r.String(), want) || !strings.Contains(page.String(), want) {
				t.Errorf("want %q:%v", want, &r)
			}
		}
		harmed := Pods{Restarted: []Pod{{"shop/a", reasonDeleted}, {"shop/b", "container c restarted"}, {"shop/db", reasonDeleted}, {"shop/spared", reasonDeleted}}}
		harmed.excuseDeleted(pods, ws.surplus, "surplus")
		if len(harmed.Restarted) != 3 || harmed.Unrelated[0].Name != "shop/a" {
			t.Errorf("%+v", harmed)
		}
		for _, c := range []struct {
			move string
			want bool
		}{{`{"pod":"other"}`, false}, {`{"pod":"spared","failure":"no room"}`, false}, {`{"pod":"spared","reason":"Rebalance"}`, true}} {
			pods[4].Annotations = map[string]string{wire.AnnotationMove: c.move}
			ws.change(func() { ws.observeLocked(&pods[4], true) })
			if ws.surplus(&pods[4]) != c.want {
				t.Errorf("a pod with the move %s: want excused %v", c.move, c.want)
			}
		}
	})
}

func TestUnplugCandidates(t *testing.T) {
	var nodes []corev1.Node
	for i, name := range []string{"idle", "busy", "leads", "fenced", "cordoned"} {
		nodes = append(nodes, corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: corev1.NodeSpec{Unschedulable: name == "cordoned"}, Status: corev1.NodeStatus{
			Addresses:  []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: fmt.Sprint("10.0.0.", i)}},
			Conditions: []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}}})
	}
	pods := []corev1.Pod{replicaOn("busy", "a", "ReplicaSet"), replicaOn("fenced", "db", "StatefulSet")}
	pods[1].Annotations = map[string]string{wire.AnnotationFence: "30s"}
	members := []wire.Member{{Name: "s1", Address: "10.0.0.0:1"}, {Name: "s2", Address: "10.0.0.2:1", Role: wire.RoleLeader}}
	for want, nodes := range map[string][]corev1.Node{"[leads busy idle]": nodes, "[busy idle]": nodes[:2], "[s2 s1]": nil, "[]": nodes[3:]} {
		if got, err := unplugCandidates(members, nodes, pods); fmt.Sprint(got) != want || (err != nil) != (want == "[]") {
			t.Errorf("%v (%v), want %s", got, err, want)
		}
	}
}
