package deletedvolumes

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/agent/host/diskspace"
	"github.com/shepherd-project/shepherd/agent/host/disktest"
	"github.com/shepherd-project/shepherd/agent/host/tree"
	"github.com/shepherd-project/shepherd/api/volume/deletedvolume"
	"github.com/shepherd-project/shepherd/api/volume/volumemove"
)

// node has the volumes retained, old and new, oldest first, with 4 MiB each. The volume far is on another disk.
type node struct {
	*Store
	volumes []*corev1.PersistentVolume
	deleted []string
	events  []string
	refusal error
}

func newNode(t *testing.T) *node {
	n, dir, now := &node{}, disktest.Mount(t, "tmpfs", 20<<20), time.Now().Truncate(time.Second)
	disktest.Must(t, os.Symlink(disktest.Mount(t, "tmpfs", 20<<20), filepath.Join(dir, "far")))
	for age, name := range []string{"new", "old", "retained", "far"} {
		v := &corev1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: name, UID: types.UID(name)}}
		v.CreationTimestamp = metav1.NewTime(now.Add(-5 * time.Hour))
		v.Spec.ClaimRef = &corev1.ObjectReference{Namespace: "shop", Name: name, UID: "gone"}
		v.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimDelete
		released := metav1.NewTime(now.Add(-time.Duration(age) * time.Hour))
		v.Status = corev1.PersistentVolumeStatus{Phase: corev1.VolumeReleased, Reason: deletedvolume.Reason, LastPhaseTransitionTime: &released}
		if name == "retained" {
			v.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimRetain
		}
		disktest.Must(t, os.MkdirAll(filepath.Join(dir, name), 0o700), os.WriteFile(filepath.Join(dir, name, "file"), make([]byte, 4<<20), 0o600))
		n.volumes = append(n.volumes, v)
	}
	n.Store = New(Config{
		NodeName: "n1", Dir: dir, Volumes: func() []*corev1.PersistentVolume { return n.volumes }, Delete: n.delete,
		Event: func(_ corev1.ObjectReference, _, _, message string) { n.events = append(n.events, message) },
		Now:   func() time.Time { return now }, Logger: hclog.NewNullLogger(),
	})
	return n
}

func (n *node) delete(_ context.Context, v *corev1.PersistentVolume) error {
	if n.refusal == nil {
		n.deleted = append(n.deleted, v.Name)
	}
	return n.refusal
}

func (n *node) list(t *testing.T) []diskspace.Kept {
	kept, err := n.List(t.Context())
	disktest.Must(t, err)
	return kept
}

func TestListHasOnlyWhatMayBeErased(t *testing.T) {
	n, size := newNode(t), tree.Usage{Bytes: 4 << 20, Files: 1}
	n.volumes[0].Annotations = map[string]string{volumemove.AnnotationOrigin: "{}"} // a move has brought its data
	want := []diskspace.Kept{
		{Kind: diskspace.Volume, Name: "old", Size: size, Age: time.Hour, UsedFor: 4 * time.Hour},
		{Kind: diskspace.Volume, Name: "new", Size: size, UsedFor: deletedvolume.Retention},
	}
	if got := n.list(t); !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestErasureLastsUntilTheDataIsGone(t *testing.T) {
	n := newNode(t)
	gain, err := n.Erase(t.Context(), n.list(t)[:1])
	if err != nil || gain.Bytes != 4<<20 || !slices.Equal(n.deleted, []string{"old"}) || len(n.events) != 1 {
		t.Fatalf("erased %q for %+v with the events %q: %v", n.deleted, gain, n.events, err)
	}
	if left := n.list(t); len(left) != 1 || !n.IsErasing() {
		t.Errorf("before the cache has seen it, %+v is listed, and IsErasing is %t", left, n.IsErasing())
	}
	n.volumes = slices.Delete(n.volumes, 1, 2)
	disktest.Must(t, tree.SetAside(filepath.Join(n.cfg.Dir, "old"), n.cfg.Dir))
	if !n.IsErasing() {
		t.Error("the erasure has ended while the tree waits for its removal")
	}
	if disktest.Must(t, tree.Sweep(t.Context(), n.cfg.Dir)); n.IsErasing() {
		t.Error("the erasure outlasts the data")
	}
}

func TestVolumeThatIsTakenBackSparesTheOthers(t *testing.T) {
	n := newNode(t)
	planned := n.list(t)
	n.volumes[0].Spec.ClaimRef.UID = ""
	if gain, err := n.Erase(t.Context(), planned); err != nil || gain != (tree.Usage{}) || len(n.deleted) > 0 {
		t.Errorf("erased %q for %+v: %v; want none", n.deleted, gain, err)
	}
}

func TestRefusedDeletionFreesNothing(t *testing.T) {
	n := newNode(t)
	n.refusal = errors.New("the volume has changed")
	if gain, err := n.Erase(t.Context(), n.list(t)); !errors.Is(err, n.refusal) || gain != (tree.Usage{}) || len(n.events) > 0 {
		t.Errorf("the gain is %+v with the events %q: %v; want none", gain, n.events, err)
	}
}
