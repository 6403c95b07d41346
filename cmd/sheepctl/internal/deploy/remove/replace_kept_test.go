package remove

import (
	"errors"
	"io"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/volume/deletedvolume"
	"github.com/shepherd-project/shepherd/cluster/health/findings"
	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/deploytest"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/dialogue"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/machine"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/transfer"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/remote"
)

// disks stands in for both machines of a replacement.
type disks struct {
	machine.Simulation
	bytes, free int64
	badRecord   string
	// failing is the number of the call that does not reach its machine, or 0.
	failing, calls int
}

func (d *disks) Executor(string) remote.Server {
	if d.calls++; d.calls == d.failing {
		return nil
	}
	s := remote.Server{}
	remote.Handle(s, remote.Measure, func(*remote.Call, string) (int64, error) { return d.bytes, nil })
	remote.Handle(s, remote.CheckVolume, func(*remote.Call, remote.Volume) (string, error) { return d.badRecord, nil })
	remote.Handle(s, remote.Free, func(*remote.Call, string) (int64, error) { return d.free, nil })
	return s
}

func keptOn(node string) *corev1.PersistentVolume {
	v := deploytest.VolumeOn(node, "data")
	v.UID, v.Spec.ClaimRef.UID = "volume", "claim"
	v.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimDelete
	v.Status.Phase, v.Status.Reason = corev1.VolumeReleased, deletedvolume.Reason
	return &v
}

func TestOnlyAResponseGivesUpAKeptVolume(t *testing.T) {
	for name, c := range map[string]struct {
		disks disks
		lost  bool
	}{
		"it fits":                 {disks: disks{bytes: 10, free: 100}},
		"no directory":            {disks{bytes: -1}, true},
		"no space":                {disks{bytes: 10, free: 5}, true},
		"a bad record":            {disks{bytes: 10, free: 100, badRecord: "is older"}, true},
		"no SSH for its size":     {disks: disks{bytes: 10, free: 100, failing: 1}},
		"no SSH for its record":   {disks: disks{bytes: 10, free: 100, failing: 2}},
		"no SSH to the successor": {disks: disks{bytes: 10, free: 100, failing: 3}},
	} {
		t.Run(name, func(t *testing.T) {
			link := machine.NewLink(dialogue.NewConsole(io.Discard))
			if err := link.Open(t.Context(), machine.LinkOptions{Simulation: &c.disks}); err != nil {
				t.Fatal(err)
			}
			hosts := deploytest.FleetOf("c:A x:A")
			hosts[0].Link, hosts[1].Link = link, link
			v := keptVolume{LocalVolume: transfer.LocalVolume{PersistentVolume: keptOn("c"), Heir: hosts[1].Services[layout.Agent]}}
			err := v.examine(t.Context(), hosts[0].Services[layout.Agent], 0)
			if (v.problem != nil) != c.lost || (err != nil) != (c.disks.failing > 0) {
				t.Errorf("the problem is %v, and the error %v", v.problem, err)
			}
		})
	}
}

func TestOnlyAnAnnouncedVolumeIsForgotten(t *testing.T) {
	kept := []keptVolume{{LocalVolume: transfer.LocalVolume{PersistentVolume: keptOn("c")}, problem: errNoDirectory}}
	var p replacement
	if err := p.checkAnnounced(kept); !errors.Is(err, errNoDirectory) || !strings.Contains(err.Error(), "n/data") {
		t.Errorf("after a plan that has promised it: %v", err)
	}
	p.lostKept = append(p.lostKept, kept[0].UID)
	if err := p.checkAnnounced(kept); err != nil {
		t.Errorf("after a plan that has named it as lost: %v", err)
	}
}

func TestPlanNamesKeptVolumesThatNoSuccessorGets(t *testing.T) {
	for copies, want := range map[bool][]string{true: nil, false: {"the data of these deleted claims stays on c, ...: n/data"}} {
		d := departing("a", "c")
		d.replacing, d.Successor, d.copiesKept = true, "c", copies
		deploytest.CheckPlan(t, planNodeRemoval(d, []corev1.PersistentVolume{*keptOn("c")}, findings.Drain{}), nil, want)
	}
}
