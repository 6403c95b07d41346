package volumes

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/volume/volumebackup"
	"github.com/shepherd-project/shepherd/api/volume/volumemove"
)

func (s *site) saveNow(status int, claim string) string {
	s.t.Helper()
	body := s.want(status, "", "POST", volumebackup.PathNow, volumebackup.NowRequest{Namespace: "shop", Claim: claim}, nil)
	s.pass(2 * time.Second)
	return body
}

func TestOneClaimIsSavedOnRequest(t *testing.T) {
	inSite(t, func(s *site) {
		s.addClaim("data", "a")
		s.addClaim("wal", "a")
		s.addClaim("other", "b")
		s.addPod("db", "a", "data", "wal")
		s.saveNow(200, "data")
		s.wantTask("b")
		begunEarlier := s.upload("a", s.wantTask("a", "data", "wal"))

		s.saveNow(200, "data")
		s.report("a", begunEarlier)
		if c := s.status().Claims[0]; !c.Pending {
			s.t.Errorf("a backup that began before the request has served it: %+v", c)
		}
		s.backUp("a", "data", "wal")
		s.wantError("data", "")
		s.wantTask("a")

		s.saveNow(200, "data")
		s.report("a", volumebackup.Report{Task: s.wantTask("a", "data", "wal").ID, Done: true, Error: "no space"})
		s.wantError("data", "no space")
		s.wantTask("a")
	})
}

func TestRequestsThatCannotBeServedAreRefused(t *testing.T) {
	inSite(t, func(s *site) {
		s.addClaim("cache", "a", func(c *corev1.PersistentVolumeClaim, _ *corev1.PersistentVolume) {
			c.Annotations = map[string]string{volumebackup.AnnotationBackup: "false"}
		})
		s.addClaim("new", "a", func(c *corev1.PersistentVolumeClaim, _ *corev1.PersistentVolume) {
			c.Status.Phase = corev1.ClaimPending
		})
		s.addClaim("own", "a", func(_ *corev1.PersistentVolumeClaim, v *corev1.PersistentVolume) { v.Spec.Local.Path = "/srv/own" })
		s.addClaim("lost", "b")
		s.setNode("b", corev1.ConditionFalse)
		for claim, want := range map[string]string{
			"": "does not exist", "typo": "does not exist", "cache": "is left out", "new": "has no volume",
			"own": "neither local nor replicated", "lost": "node b is not ready",
		} {
			if got := s.saveNow(422, claim); !strings.Contains(got, want) {
				s.t.Errorf("claim %q: got %s, want %q", claim, got, want)
			}
		}
		s.changeSchedule(func(schedule *Schedule) { schedule.Enabled = false })
		if got := s.saveNow(422, "lost"); !strings.Contains(got, "backups are off") {
			s.t.Errorf("without a schedule: %s", got)
		}
	})
}

func TestUncomparedVolumeIsNotSaved(t *testing.T) {
	inSite(t, func(s *site) {
		s.addClaim("held", "a", func(_ *corev1.PersistentVolumeClaim, v *corev1.PersistentVolume) {
			volumemove.Wait{Reason: volumemove.WaitUncompared}.Begin(v).Apply(v)
		})
		s.addClaim("data", "b")
		s.backUpNow()
		s.wantTask("b", "data")
		s.wantTask("a")
		if got := s.saveNow(422, "held"); !strings.Contains(got, "is being restored") {
			s.t.Errorf("the refusal is %s", got)
		}
	})
}
