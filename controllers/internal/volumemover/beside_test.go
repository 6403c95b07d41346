package volumemover

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/volume/handover"
	"github.com/shepherd-project/shepherd/api/volume/replica"
	"github.com/shepherd-project/shepherd/api/volume/volumemove"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
	"github.com/shepherd-project/shepherd/controllers/internal/scheduling"
)

// addMembers makes db a set of three, whose pods all run on a.
func (s *site) addMembers() {
	cordon := func(on bool) {
		for _, name := range nodeNames[1:] {
			s.editNode(name, func(n *corev1.Node) { n.Spec.Unschedulable = on })
		}
	}
	cordon(true)
	plantest.Edit(s.Cluster, s.set, plantest.WithSetReplicas(3))
	for range 2 {
		s.settle()
		s.RunAll(plantest.AnyPod)
	}
	s.confirm(plantest.All[*corev1.PersistentVolume](s.Cluster, res.Volumes, "")...)
	cordon(false)
}

func TestOverlappingMovesStopOneMember(t *testing.T) {
	for _, hasBudget := range []bool{false, true} {
		inSite(t, func(t *testing.T, s *site) {
			s.addMembers()
			if hasBudget {
				s.addBudget(2)
			}
			first := s.moveUntil(volumemove.Copying)
			second := run{s, s.volumeOf("data-db-1").Name}
			s.ask("data-db-1", volumemove.Request{Node: "c"})
			s.settle()
			second.measure()
			first.getImages()
			second.getImages()
			for _, r := range []run{first, second} { // one pass sees both reports
				report := volumemove.Report{Move: r.record().ID, Step: volumemove.CaughtUp}
				s.annotate(s.volume(r.source), volumemove.AnnotationReport, report.String())
			}
			p, err := Plan(s.World())
			if err != nil {
				t.Fatal(err)
			}
			for _, command := range plantest.Commands(p) {
				s.Apply(&plan.Change{Pre: command.Pre, Ops: command.Ops})
			}
			s.settle()
			if active := len(s.ActivePods("default")); active != 2 {
				t.Errorf("with a budget: %v, %d members run", hasBudget, active)
			}
		})
	}
}

func TestStaleBudgetIsSpentOnce(t *testing.T) {
	inSite(t, func(t *testing.T, s *site) {
		s.addMembers()
		s.addBudget(2)
		spend := func(pod *corev1.Pod) *plan.Change {
			c := &plan.Change{}
			scheduling.SpendBudgets(s.World(), c, []*corev1.Pod{pod})
			return c
		}
		pods := s.Pods("default")
		for round := range 4 { // no pod goes, so the status is stale after the first round
			first, second := spend(pods[0]), spend(pods[1])
			if !s.Apply(first) || s.Apply(second) {
				t.Fatalf("in round %d, not exactly the first eviction passes", round)
			}
		}
	})
}

func TestMoveRefusesToLeaveAHostPath(t *testing.T) {
	inSite(t, func(t *testing.T, s *site) {
		plantest.Edit(s.Cluster, s.pod(), func(pod *corev1.Pod) {
			source := corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: "/srv/uploads"}}
			pod.Spec.Volumes = append(pod.Spec.Volumes, corev1.Volume{Name: "uploads", VolumeSource: source})
		})
		s.request(volumemove.Request{Node: "b", DryRun: true}).wantFailure("pod db-0 has the hostPath /srv/uploads")
		plantest.Edit(s.Cluster, s.pod(), func(pod *corev1.Pod) {
			metav1.SetMetaDataAnnotation(&pod.ObjectMeta, wire.AnnotationRebalance, "true")
		})
		s.moveUntil(volumemove.Done)
	})
}

func TestNoPodStopsBeforeTheTargetHasItsImages(t *testing.T) {
	inSite(t, func(t *testing.T, s *site) {
		r := s.moveUntil(volumemove.Copying)
		r.sendAll()
		r.receiverReports(volumemove.Report{Problem: "the tag is unknown", Fatal: true, NoImage: true})
		r.wantFailure("the tag is unknown")
		if !r.record().NoImage || s.pod().DeletionTimestamp != nil {
			t.Fatalf("the pod was stopped, or the cause is lost: %s", r.record())
		}
		r = s.moveUntil(volumemove.Copying)
		r.sendAll()
		r.receiverReports(volumemove.Report{Images: "of an earlier list"})
		r.wantPhase(volumemove.Copying)
		r.receiverReports(volumemove.Report{Images: r.record().ImageSum()})
		r.wantPhase(volumemove.Stopping)
	})
}

func TestPlanWarnsOfALongPause(t *testing.T) {
	inSite(t, func(t *testing.T, s *site) {
		r := s.request(volumemove.Request{Node: "b", DryRun: true})
		r.receiverReports(volumemove.Report{Step: volumemove.Listening})
		r.senderReports(volumemove.Report{Step: volumemove.Connected, Rereads: true})
		got := r.record().Warnings
		if len(got) != 1 || !strings.Contains(got[0], "reads all the data again") {
			t.Errorf("the warnings are %q", got)
		}
	})
}

func TestAdoption(t *testing.T) {
	inSite(t, func(t *testing.T, s *site) {
		s.request(volumemove.Request{Node: "z", Adopt: "later"}).wantFailure("node z does not exist")
		s.request(volumemove.Request{Node: "a", Adopt: s.volumeOf(logClaim).Name}).wantFailure("is in use")
		confirm := s.MarkRestored()
		s.editNode("b", plantest.WithOutdatedAgent)
		s.request(volumemove.Request{Node: "b", Adopt: "later"}).wantFailure("too old to stop it")
		s.editNode("b", plantest.WithAgent)
		confirm()

		first := s.volumeOf(dataClaim).Name
		for _, place := range []volumemove.Place{{Node: "b", Volume: "later"}, {Node: "a", Volume: first}} {
			r := s.request(volumemove.Request{Node: place.Node, Adopt: place.Volume})
			v, left := s.volumeOf(dataClaim), s.volume(r.source)
			state := handover.VolumeStateOf(v.Annotations)
			if v.Name != place.Volume || resource.NodeOfVolume(v) != place.Node || state != handover.VolumeUnchecked {
				t.Fatalf("the claim has %v", v)
			}
			retained := left.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimRetain
			if !retained || volumemove.SwitchOf(left).To != place || volumemove.SwitchOf(v) != nil {
				t.Fatalf("the claim has left %v", left)
			}
		}
		if s.pod().DeletionTimestamp == nil {
			t.Error("the pod goes on with its old mount")
		}
		s.wantPodOn("a")
	})
}

func TestAdoptionOfAReplicatedVolumeWhosePortIsTaken(t *testing.T) {
	inSite(t, func(t *testing.T, s *site) {
		const port = replica.FirstPort + 7
		for _, c := range []struct {
			volume string
			want   uint16
		}{{"first", port}, {"second", replica.FirstPort}} {
			s.request(volumemove.Request{Node: "a", Peer: "b", Adopt: c.volume, Port: port, Size: 1 << 30})
			v := s.volumeOf(dataClaim)
			if r, err := replica.Of(v); err != nil || v.Name != c.volume || r.Port != c.want {
				t.Errorf("the claim has volume %s with the port %d, want %s with %d: %v", v.Name, r.Port, c.volume, c.want, err)
			}
		}
	})
}

func TestVolumeIsHeldUntilItsAdoption(t *testing.T) {
	inSite(t, func(t *testing.T, s *site) {
		first := s.volumeOf(dataClaim).Name
		wait := volumemove.Wait{Request: volumemove.Request{ID: "1", Node: "a", Adopt: "placeholder"}}
		s.annotate(s.volumeOf(dataClaim), volumemove.AnnotationRequest, wait.StoredRequest().String())
		s.settle()
		if v := s.volume(first); !volumemove.WaitOf(v).Has(volumemove.WaitSetAside) {
			t.Errorf("while the pods wait, the volume is %v", v)
		}
		s.request(volumemove.Request{Node: "a", Adopt: first})
		if v := s.volumeOf(dataClaim); v.Name != first || volumemove.WaitOf(v).Has(volumemove.WaitSetAside) {
			t.Errorf("after its adoption, the claim has %v", v)
		}
	})
}

// A choice declines all other copies, so that no finding names their newer data.
func TestAdoptionByARestoreIsNoChoice(t *testing.T) {
	for id, want := range map[string]bool{"adopt": true, volumemove.RestorePrefix + "1": false} {
		inSite(t, func(t *testing.T, s *site) {
			r := volumemove.Request{ID: id, Node: "b", Adopt: "later"}
			s.annotate(s.volumeOf(dataClaim), volumemove.AnnotationRequest, r.String())
			s.settle()
			v := s.volumeOf(dataClaim)
			if isChosen := !volumemove.ChosenAt(v).IsZero(); v.Name != "later" || isChosen != want {
				t.Errorf("request %s: the claim has volume %s, which is chosen: %v", id, v.Name, isChosen)
			}
		})
	}
}
