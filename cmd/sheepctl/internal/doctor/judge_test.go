package doctor

import (
	"bytes"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cmd/internal/finding"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/nodeloss"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/survey"
)

var now = time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)

func healthy() *evidence {
	life := wire.Validity{NotBefore: now.Add(-10 * day), NotAfter: now.Add(300 * day)}
	// The machines take 4 s to measure, which must not count as clock skew.
	d := wire.Diagnosis{Build: "v1", Received: now, Sent: now.Add(4 * time.Second), Certificate: life}
	asked := func(subject string) machine { return machine{subject: subject, sent: d.Received, received: d.Sent} }
	e := &evidence{now: now, status: &survey.Result{ClusterStatus: wire.ClusterStatus{Leader: "s0"}}}
	for i := range 3 {
		name := fmt.Sprint("s", i)
		e.status.Members = append(e.status.Members, wire.Member{Name: name, Role: wire.RoleVoter, Healthy: true})
		e.status.Servers = append(e.status.Servers, survey.Server{Name: name, Reaches: map[string]bool{fmt.Sprint("s", (i+1)%3): true, fmt.Sprint("s", (i+2)%3): true}})
		e.servers = append(e.servers, &server{machine: asked(name), ServerDiagnosis: wire.ServerDiagnosis{Diagnosis: d, CA: life,
			Disk: wire.DiskDiagnosis{MedianSync: time.Millisecond, FreeBytes: 1 << 40}, Backup: wire.BackupDiagnosis{Interval: time.Hour}}})
	}
	e.servers[0].Backup.Scheduled = now.Add(-time.Hour)
	for i := range 2 {
		n := &corev1.Node{Status: corev1.NodeStatus{Conditions: []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}}}
		n.Name = fmt.Sprint("w", i)
		p := wire.Probe{Target: fmt.Sprint("w", 1-i), Passed: true}
		e.nodes = append(e.nodes, &node{asked(n.Name), wire.NodeDiagnosis{Diagnosis: d, ClusterDNS: p, UpstreamDNS: p, Peers: []wire.Probe{p}}, n})
		n.Status.Allocatable = corev1.ResourceList{corev1.ResourcePods: resource.MustParse("2")}
	}
	e.pods = nodeloss.New(e.splitNodes())
	return e
}

// addReplicas puts a pod of one StatefulSet on each of the nodes.
func addReplicas(t *testing.T, e *evidence, nodes ...string) {
	for _, name := range nodes {
		pod := &corev1.Pod{Spec: corev1.PodSpec{NodeName: name}}
		pod.Namespace, pod.OwnerReferences = "ns", []metav1.OwnerReference{{Kind: "StatefulSet", Name: "db", Controller: new(true)}}
		if err := e.pods.Add(pod); err != nil {
			t.Fatal(err)
		}
	}
}

func TestOneNodeHasNoFindingsAboutItsLoss(t *testing.T) {
	e := healthy()
	e.nodes, e.pods = e.nodes[:1], nil
	for _, f := range e.judge().Findings {
		if f.Status != finding.OK || f.Check == "spread" || f.Check == "capacity" {
			t.Errorf("%+v", f)
		}
	}
}

func TestFindings(t *testing.T) {
	skew := func(d *wire.Diagnosis, by time.Duration) { d.Received, d.Sent = d.Received.Add(by), d.Sent.Add(by) }
	for want, spoil := range map[string]func(*evidence){
		"":                       func(*evidence) {},
		"failed quorum cluster":  func(e *evidence) { e.status.Leader, e.status.Message = "", "wait" },
		"failed server-links s1": func(e *evidence) { e.status.Servers[1].Reaches["s2"] = false },
		"warning clock s0":       func(e *evidence) { skew(&e.servers[0].Diagnosis, 3*time.Second) },
		"failed clock w1":        func(e *evidence) { skew(&e.nodes[1].Diagnosis, -time.Hour) },
		"unknown clock w0":       func(e *evidence) { e.nodes[0].received = now.Add(time.Minute) },
		"warning fsync s1":       func(e *evidence) { e.servers[1].Disk.MedianSync = 30 * time.Millisecond },
		"failed fsync s1":        func(e *evidence) { e.servers[1].Disk.MedianSync = time.Second },
		"failed fsync s2":        func(e *evidence) { e.servers[2].Disk = wire.DiskDiagnosis{Error: "read-only"} },
		"warning repair s1": func(e *evidence) {
			e.servers[1].Reports = &wire.ServerReports{Repairs: []wire.Repair{{Time: now.Add(-30 * day)}, {Time: now.Add(-20 * day)}, {Time: now}}}
		},
		"failed repair s1": func(e *evidence) {
			e.servers[1].Reports = &wire.ServerReports{Repairs: slices.Repeat([]wire.Repair{{Time: now}}, 3)}
		},
		"failed disk-space s2":          func(e *evidence) { e.servers[2].Disk.FreeBytes = 1 << 20 },
		"warning certificate w0":        func(e *evidence) { e.nodes[0].Certificate.NotAfter = now.Add(day) },
		"unknown certificate w0":        func(e *evidence) { e.nodes[0].Certificate = wire.Validity{} },
		"warning certificate s0":        func(e *evidence) { e.servers[0].CA.NotAfter = now.Add(day) },
		"failed certificate kubeconfig": func(e *evidence) { e.client = &x509.Certificate{NotAfter: now.Add(-day)} },
		"warning version cluster":       func(e *evidence) { e.nodes[0].Build = "v2" },
		"failed backup cluster":         func(e *evidence) { e.servers[0].Backup.Scheduled = now.Add(-day) },
		"warning backup cluster":        func(e *evidence) { e.servers[1].Backup.Interval = 0 },
		"failed dns w0":                 func(e *evidence) { e.nodes[0].ClusterDNS = wire.Probe{Failed: true} },
		"unknown dns-upstream w0":       func(e *evidence) { e.nodes[0].UpstreamDNS = wire.Probe{} },
		"failed pod-network w0":         func(e *evidence) { e.nodes[0].Peers[0] = wire.Probe{Target: "w1", Failed: true} },
		"unknown pod-network w0":        func(e *evidence) { e.nodes[0].Peers = nil },
		"failed node w0":                func(e *evidence) { e.nodes[0].object.Status.Conditions = nil },
		"failed node w1": func(e *evidence) {
			s := &e.nodes[1].object.Status
			s.Conditions = append(s.Conditions, corev1.NodeCondition{Type: "X", Status: corev1.ConditionTrue, Reason: problemReason, Message: "\x1b[2J. Remedy: y"})
		},
		"warning spread statefulset/ns/db":                   func(e *evidence) { addReplicas(t, e, "w0", "w0") },
		"warning capacity node/w0, warning capacity node/w1": func(e *evidence) { addReplicas(t, e, "w0", "w0", "w1") },
		"unknown spread cluster, unknown capacity cluster":   func(e *evidence) { e.podsErr = errors.New("forbidden") },
		"failed node w0, failed node w1": func(e *evidence) {
			wire.SetVerdict(e.nodes[0].object, wire.Unreachable, now)
			wire.SetVerdict(e.nodes[1].object, wire.Lost, now)
		},
		"warning capacity node/w0": func(e *evidence) {
			e.nodes[1].object.Spec = corev1.NodeSpec{Unschedulable: true, Taints: []corev1.Taint{{Key: corev1.TaintNodeUnschedulable, Effect: corev1.TaintEffectNoSchedule}}}
			addReplicas(t, e, "w0")
		},
		"failed node w1, warning capacity node/w0": func(e *evidence) {
			wire.SetVerdict(e.nodes[1].object, wire.Lost, now)
			e.pods = nodeloss.New(e.splitNodes())
			addReplicas(t, e, "w0")
		},
		"failed clock cluster": func(e *evidence) {
			for i := range e.status.Members {
				e.status.Members[i].ClockOffset = new((2 * time.Hour).Milliseconds())
			}
		},
		"warning clock this machine": func(e *evidence) {
			for _, m := range []*machine{&e.servers[0].machine, &e.servers[1].machine, &e.servers[2].machine, &e.nodes[0].machine, &e.nodes[1].machine} {
				m.sent, m.received = m.sent.Add(400*day), m.received.Add(400*day)
			}
			e.now = now.Add(400 * day)
		},
	} {
		e := healthy()
		spoil(e)
		report := e.judge()
		var got []string
		for _, f := range report.Findings {
			if f.Status != finding.OK {
				got = append(got, fmt.Sprint(f.Status, " ", f.Check, " ", f.Subject))
			}
			if (f.Remedy == "") != (f.Status == finding.OK) {
				t.Errorf("%s: remedy of %+v", want, f)
			}
		}
		if passes := want == "" || strings.HasPrefix(want, "warning"); strings.Join(got, ", ") != want || (report.Err() == nil) != passes {
			t.Errorf("got %q (%v), want %q", got, report.Err(), want)
		}
		var text bytes.Buffer
		if err := report.Print(&text, false); err != nil || strings.Contains(text.String(), "\x1b") {
			t.Errorf("%s: printed %q, %v", want, &text, err)
		}
	}
}

// Each check of a healthy cluster is still in the report when its evidence is missing, and not as ok.
func TestMissingEvidenceIsNeverOK(t *testing.T) {
	down, older := &evidence{statusErr: errors.New("refused")}, healthy()
	for _, s := range older.servers {
		s.err, s.ServerDiagnosis = errOlder, wire.ServerDiagnosis{}
	}
	for _, n := range older.nodes {
		n.err, n.NodeDiagnosis = errOlder, wire.NodeDiagnosis{}
	}
	for e, known := range map[*evidence][]string{down: {"quorum", "server"}, older: {"quorum", "server", "server-links", "node", "spread", "capacity"}} {
		got := map[string][]finding.Status{}
		for _, f := range e.judge().Findings {
			got[f.Check] = slices.Compact(append(got[f.Check], f.Status))
		}
		for _, f := range healthy().judge().Findings {
			if !slices.Contains(known, f.Check) && !slices.Equal(got[f.Check], []finding.Status{finding.Unknown}) {
				t.Errorf("%s is %v", f.Check, got[f.Check])
			}
		}
	}
}
