package drill

import (
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/shepherd-project/shepherd/api/wire"
)

func TestProbeOfATCPAddress(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0") // it never says anything
	if err != nil {
		t.Fatal(err)
	}
	target := "tcp://" + listener.Addr().String()
	p, err := newProbe(t.Context(), target)
	if err != nil || p.try() != nil || p.URL != target {
		t.Fatal(p, err)
	}
	if p.interval(defaultInterval) != targetInterval || p.interval(maxInterval) != maxInterval {
		t.Errorf("it connects every %v, or every %v with --interval", p.interval(defaultInterval), p.interval(maxInterval))
	}
	if err := listener.Close(); err != nil {
		t.Fatal(err)
	}
	if p.try() == nil || verdictOf(func(r *Report) { r.Probes = []*Probe{p} }) != "probe" {
		t.Errorf("a closed port passes: %+v", p)
	}
	if _, err := newProbe(t.Context(), target); !strings.Contains(fmt.Sprint(err), "fails already") {
		t.Errorf("a port that is closed before the drill: %v", err)
	}
}

var (
	goodProbes = []string{"tcp://db.test:4222", "tcp://[::1]:1", "TCP://127.0.0.1:65535", "https://shop.test"}
	badProbes  = []string{
		"", "db.test:4222", "tcp://", "tcp://db.test", "tcp://:4222", "tcp://db.test:0", "tcp://db.test:65536",
		"tcp://db.test:nats", "tcp://db.test:1/path", "tcp://db.test:1?a", "tcp://me@db.test:1", "udp://db.test:53",
	}
)

func TestParseProbe(t *testing.T) {
	for _, text := range goodProbes {
		if _, err := parseProbe(text); err != nil {
			t.Error(err)
		}
	}
	for _, text := range badProbes {
		if _, err := parseProbe(text); !strings.Contains(fmt.Sprint(err), "or tcp://HOST:PORT") {
			t.Errorf("%q: got %v, want the valid forms", text, err)
		}
	}
}

func FuzzParseProbe(f *testing.F) {
	for _, text := range slices.Concat(goodProbes, badProbes) {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		u, err := parseProbe(text)
		if err != nil || u.Scheme != "tcp" {
			return
		}
		if host, port, err := net.SplitHostPort(u.Host); err != nil || host == "" || port == "" {
			t.Errorf("%q is accepted, but cannot be dialed: %v", text, err)
		}
	})
}

// membersOn returns the Ready pods of the set shop/db.
func membersOn(kind string, nodes ...string) (pods []corev1.Pod) {
	for i, node := range nodes {
		name := fmt.Sprint("db-", i)
		pod := corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: name, UID: types.UID(name)}}
		pod.OwnerReferences = []metav1.OwnerReference{{Kind: kind, Name: "db", UID: "db", Controller: new(true)}}
		claim := &corev1.PersistentVolumeClaimVolumeSource{ClaimName: name}
		pod.Spec.NodeName = node
		pod.Spec.Volumes = []corev1.Volume{{VolumeSource: corev1.VolumeSource{PersistentVolumeClaim: claim}}}
		pod.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}}
		pods = append(pods, pod)
	}
	return pods
}

func TestTableCountsAMemberApartFromItsSet(t *testing.T) {
	all := policyv1.PodDisruptionBudget{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "all"}}
	all.Spec = policyv1.PodDisruptionBudgetSpec{Selector: &metav1.LabelSelector{}, MinAvailable: new(intstr.FromInt32(3))}
	const away = "(a member of shop/db away)"
	for name, c := range map[string]struct {
		pods    []corev1.Pod
		budgets []policyv1.PodDisruptionBudget
		returns bool
		want    string
	}{
		"a minority": {membersOn("StatefulSet", "w1", "w2", "w3"), nil, true,
			"[[StatefulSet shop/db 0.0] [" + away + " 30.0]]"},
		"an operator's": {membersOn("Cluster", "w1", "w2", "w3"), nil, true,
			"[[Cluster shop/db 0.0] [" + away + " 30.0]]"},
		"the majority": {membersOn("StatefulSet", "w1", "w1", "w3"), nil, true,
			"[[StatefulSet shop/db 30.0] [" + away + " 30.0]]"},
		"a lone database": {membersOn("StatefulSet", "w1"), nil, true, "[[StatefulSet shop/db 30.0]]"},
		"a budget needs all": {membersOn("StatefulSet", "w1", "w2", "w3"), []policyv1.PodDisruptionBudget{all}, true,
			"[[StatefulSet shop/db 30.0] [" + away + " 30.0]]"},
		"a member stays away": {membersOn("StatefulSet", "w1", "w2", "w3"), nil, false,
			"[[StatefulSet shop/db 0.0] [" + away + " 40.0 DOWN]]"},
		"the majority stays away": {membersOn("StatefulSet", "w1", "w1", "w3"), nil, false,
			"[[StatefulSet shop/db 40.0 DOWN] [" + away + " 40.0 DOWN]]"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ws := newWorkloads("w1", c.pods, &recorder{}, c.budgets...)
				round := &Report{FaultTime: time.Now()}
				round.Fault.Name, round.Fault.Node = wire.FaultUnplug, "w1"
				ws.setUnplugged(true)
				time.Sleep(30 * time.Second)
				ws.setUnplugged(!c.returns)
				time.Sleep(10 * time.Second)
				round.Timeline.End, round.Replicas = time.Now(), ws.report(round.FaultTime)

				rows := (&Report{Machines: tabulate([]string{"w1"}, []*Report{round})}).table()
				if got := fmt.Sprint(rows[2 : len(rows)-1]); got != c.want {
					t.Errorf("got %s, want %s", got, c.want)
				}
				if text := format(round.unplugRows()); strings.Contains(text, "had fewer for") != (len(c.pods) > 1) {
					t.Errorf("the report of the round:\n%s", text)
				}
			})
		})
	}
}
