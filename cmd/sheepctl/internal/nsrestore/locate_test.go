package nsrestore

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/volume/handover"
	"github.com/shepherd-project/shepherd/api/volume/volumebackup"
	"github.com/shepherd-project/shepherd/api/volume/volumemove"
)

// The backups are of hour 6. v0.8.0 has moved the claim from the volume old to new, and then it was deleted.
func TestPlanOfAMovedClaim(t *testing.T) {
	local := func(name, node string, claim types.UID) *corev1.PersistentVolume {
		v := &corev1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: name, UID: types.UID(name)}}
		v.Spec.Local = &corev1.LocalVolumeSource{Path: name}
		v.Spec.NodeAffinity = resource.OnNode(node)
		v.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimRetain
		v.Spec.ClaimRef = &corev1.ObjectReference{Namespace: "shop", Name: "data", UID: claim}
		v.Status.Phase = corev1.VolumeReleased
		return v
	}
	for name, c := range map[string]struct {
		change func(*planner)
		want   string
	}{
		"both are retained":      {func(*planner) {}, "create new"},
		"the original is erased": {func(p *planner) { delete(p.now.volumes, "old") }, "create new"},
		"only the original":      {func(p *planner) { delete(p.now.volumes, "new") }, "create pvc-data-restored fails"},
		"an earlier time":        {func(p *planner) { p.req.At = hour(6) }, "create six"},
		"only the original, and a later backup": {func(p *planner) {
			delete(p.now.volumes, "new")
			p.now.catalog[0].Time = hour(8)
		}, "create six"},
		"its node refuses the only one": {func(p *planner) {
			delete(p.now.volumes, "old")
			p.now.volumes["new"].Annotations = map[string]string{handover.AnnotationVolumeState: "Diverged"}
		}, "create pvc-data-restored fails"},
		"a restore has set the only one aside": {func(p *planner) {
			delete(p.now.volumes, "new")
			p.now.volumes["old"] = local("old", "a", "nobody")
			p.now.volumes["old"].Annotations = map[string]string{"shepherd.io/volume-held": "nobody"}
		}, "create pvc-data-restored fails"},
		"it has been bound since": {func(p *planner) {
			delete(p.now.volumes, "new")
			p.now.volumes["old"] = local("old", "a", "data")
			p.now.volumes["old"].Annotations = map[string]string{"shepherd.io/volume-held": "nobody"}
		}, "create old"},
		"restored and deleted again": {func(p *planner) {
			p.now.volumes["new"] = local("new", "b", "second")
			p.now.volumes["new"].Annotations = map[string]string{volumebackup.AnnotationRestoredFrom: "claim/data"}
		}, "create new"},
	} {
		t.Run(name, func(t *testing.T) {
			p := plannerFor(t, []string{savedClaim}, nil)
			p.now.nodes = map[string]*corev1.Node{"a": {}, "b": {}}
			p.now.catalog = []volumebackup.Backup{
				{Namespace: "shop", Claim: "data", ClaimUID: "data", Snapshot: "six", Time: hour(6), Revision: 601},
			}
			move := volumemove.Move{ID: "m", To: "b", Phase: volumemove.Done, Since: hour(7)}
			move.Volumes = []volumemove.Pair{{Source: "old", SourceUID: "old", Target: "new"}}
			p.now.volumes["old"] = move.Into(local("old", "a", "nobody"))
			p.now.volumes["new"] = local("new", "b", "data")
			c.change(p)
			s := p.plan()[1]
			source := s.data.volume
			if s.fills() {
				source = s.data.fill.Snapshot
			}
			if got := summarize(s, source); got != c.want {
				t.Errorf("got %q (%s%s), want %q", got, s.note, s.problem, c.want)
			}
		})
	}
}
