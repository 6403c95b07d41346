package drill

import (
	"context"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/wire"
)

func results(r *Report) (text string) {
	for _, m := range r.Machines {
		text += m.Name + " " + m.Result + ";"
	}
	return text
}

func TestAllMachines(t *testing.T) {
	simulate(t, 3, func(s *simulation) {
		s.chooseUnplug()
		s.cfg.All, s.cfg.FaultDuration = true, 2*time.Second
		if r := s.wantVerdicts(); results(r) != "s1 passed;s2 passed;s3 passed;" || len(r.Rounds) != 3 {
			s.Error(r)
		}

		s.probeKubeconfig("s2")
		r := s.wantVerdicts("kubeconfig-down")
		if want := `kubeconfig https://s2:1 +0\.\d +\d\.\d DOWN +-\nAPI writes .*\nresult +passed +FAILED +not tested\n`; !regexp.MustCompile(want).MatchString(r.String()) {
			s.Errorf("want %s:%v", want, r)
		}
		var page strings.Builder
		if err := r.WriteHTML(&page); err != nil || !strings.Contains(page.String(), "<td>passed</td><td>FAILED</td><td>not tested</td>") {
			s.Errorf("%v: %s", err, &page)
		}

		ctx, interrupt := context.WithCancel(s.Context())
		defer interrupt()
		s.cfg.Kubeconfig, s.cfg.Observe = nil, func(now Snapshot) {
			if now.Phase == "unplugging s2" {
				interrupt()
			}
		}
		r, err := Run(ctx, s.cfg)
		if err != nil || !r.Stopped || results(r) != "s1 passed;s2 not tested;s3 not tested;" || !strings.Contains(fmt.Sprint(r.Err()), "only 1 of 3 machines were tested: the drill was interrupted") {
			s.Error(r, err)
		}
		time.Sleep(30 * time.Second)
		s.wantClean()
	})
}

func TestAllRefusesBeforeTheFirstFault(t *testing.T) {
	refused := func(s *simulation, want string) {
		s.Helper()
		s.chooseUnplug()
		s.cfg.All, s.cfg.Observe = true, func(now Snapshot) { s.Errorf("round %d has begun", now.Round) }
		s.wantError(s.Context(), want)
	}
	simulate(t, 1, func(s *simulation) { refused(s, "needs three servers") })
	simulate(t, 3, func(s *simulation) {
		s.machines.Store("s3", wire.FaultMachine{ID: "s2"})
		refused(s, "run on the same machine")
		s.machines.Clear()
		_, err := s.api.Nodes().Create(s.Context(), &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "w1"}}, metav1.CreateOptions{})
		s.must(err)
		refused(s, "node w1 is not Ready")
		s.kill("s2")
		time.Sleep(5 * time.Second)
		refused(s, "server s2 is not healthy")
	})
}

func TestWorkloadsSettled(t *testing.T) {
	sets := []appsv1.ReplicaSet{{ObjectMeta: metav1.ObjectMeta{UID: "ReplicaSet"}, Spec: appsv1.ReplicaSetSpec{Replicas: new(int32(2))}}}
	for _, c := range []struct{ kind, pods, want string }{ // a pod is Ready, unready, terminating or moving
		{"ReplicaSet", "RR", ""}, {"ReplicaSet", "RRt", ""}, {"ReplicaSet", "uu", ""}, {"Job", "Ru", ""}, {"StatefulSet", "RRR", ""},
		{"ReplicaSet", "R", "ReplicaSet shop/ReplicaSet wants 2 pods, and has 1, of which 1 are Ready"},
		{"ReplicaSet", "RRR", "ReplicaSet shop/ReplicaSet wants 2 pods, and has 3, of which 3 are Ready"},
		{"ReplicaSet", "RRu", "ReplicaSet shop/ReplicaSet wants 2 pods, and has 3, of which 2 are Ready"},
		{"DaemonSet", "Ru", "DaemonSet shop/DaemonSet wants 2 pods, and has 2, of which 1 are Ready"},
		{"ReplicaSet", "Rm", "the pod shop/p is being moved"},
	} {
		var pods []corev1.Pod
		for _, state := range c.pods {
			pod := replicaOn("w1", "p", c.kind)
			switch state {
			case 'u':
				pod.Status.Conditions = nil
			case 't':
				pod.DeletionTimestamp = &metav1.Time{}
			case 'm':
				pod.Annotations = map[string]string{wire.AnnotationMove: `{"pod":"p"}`}
			}
			pods = append(pods, pod)
		}
		if err := workloadsSettled(pods, sets); (err != nil || c.want != "") && fmt.Sprint(err) != c.want {
			t.Errorf("%s %s: %v, want %q", c.kind, c.pods, err, c.want)
		}
	}
	fenced := replicaOn("w1", "db", "StatefulSet")
	fenced.Annotations = map[string]string{wire.AnnotationFence: "30s"}
	if err := noFencedPods([]corev1.Pod{replicaOn("w1", "a", "ReplicaSet"), fenced}); !strings.Contains(fmt.Sprint(err), "could kill the fenced pod shop/db") {
		t.Errorf("a fenced pod: %v", err)
	}
}
