package deletedvolumes

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/agent/host/disktest"
	"github.com/shepherd-project/shepherd/agent/host/tree"
	"github.com/shepherd-project/shepherd/api/volume/deletedvolume"
)

// node has a disk of 20 MiB, of which 2 are never spared. Its volumes take 4 MiB each, and are listed oldest first:
// retained, old and new. The still older volume far is on another disk.
type node struct {
	*Reclaimer
	dir     string
	volumes map[string][]*corev1.PersistentVolume // by store
	deleted []string
	events  []string
	// isSlow leaves the data of deleted volumes, and refusal fails their deletion.
	isSlow  bool
	refusal error
}

func newNode(t *testing.T) *node {
	n := &node{dir: disktest.Mount(t, "tmpfs", 20<<20), volumes: map[string][]*corev1.PersistentVolume{}}
	other := disktest.Mount(t, "tmpfs", 50<<20)
	for age, name := range []string{"new", "old", "retained", "far"} {
		v := &corev1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: name, UID: types.UID(name)}}
		v.Spec.ClaimRef = &corev1.ObjectReference{Namespace: "shop", Name: name, UID: "gone"}
		v.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimDelete
		released := metav1.NewTime(time.Now().Add(-time.Duration(age) * time.Hour))
		v.Status = corev1.PersistentVolumeStatus{Phase: corev1.VolumeReleased, Reason: deletedvolume.Reason, LastPhaseTransitionTime: &released}
		store := n.dir
		switch name {
		case "retained":
			v.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimRetain
		case "far":
			store = other
		}
		dir := filepath.Join(store, name)
		disktest.Must(t, os.Mkdir(dir, 0o700), os.WriteFile(filepath.Join(dir, "file"), make([]byte, 4<<20), 0o600))
		n.volumes[store] = append(n.volumes[store], v)
	}
	cfg := Config{NodeName: "n1", Delete: n.delete, Logger: hclog.NewNullLogger()}
	cfg.Event = func(_ corev1.ObjectReference, _, _, message string) { n.events = append(n.events, message) }
	for store := range n.volumes {
		cfg.Stores = append(cfg.Stores, Store{store, func() []*corev1.PersistentVolume { return n.volumes[store] }})
	}
	n.Reclaimer = New(cfg)
	return n
}

func (n *node) delete(_ context.Context, v *corev1.PersistentVolume) error {
	if n.refusal != nil {
		return n.refusal
	}
	n.deleted = append(n.deleted, v.Name)
	if n.isSlow {
		return nil
	}
	n.volumes[n.dir] = slices.DeleteFunc(n.volumes[n.dir], func(other *corev1.PersistentVolume) bool { return other == v })
	return os.RemoveAll(filepath.Join(n.dir, v.Name))
}

// The disk can spare 6 MiB.
func TestMakeSpace(t *testing.T) {
	for mebibytes, want := range map[int64]string{5: "", 7: "old", 13: "old new", 15: ""} {
		n := newNode(t)
		n.MakeSpace(t.Context(), n.dir, tree.Usage{Bytes: mebibytes << 20})
		if got := strings.Join(n.deleted, " "); got != want || len(n.events) != len(n.deleted) {
			t.Errorf("for %d MiB: erased %q with the events %q, want %q", mebibytes, got, n.events, want)
		}
	}
}

func TestErasureInFlightCountsAsFree(t *testing.T) {
	n := newNode(t)
	n.isSlow = true
	for range 3 {
		if gain := n.Release(t.Context(), n.dir, tree.Usage{Bytes: 3 << 20}); gain.Bytes>>20 != 4 {
			t.Errorf("the gain is %+v, want 4 MiB", gain)
		}
	}
	if !slices.Equal(n.deleted, []string{"old"}) {
		t.Errorf("erased %q, want only the oldest", n.deleted)
	}
}

func TestRefusedDeletionFreesNothing(t *testing.T) {
	n := newNode(t)
	n.refusal = errors.New("the volume has changed")
	if gain := n.Release(t.Context(), n.dir, tree.Usage{Bytes: 1}); gain != (tree.Usage{}) || len(n.events) > 0 {
		t.Errorf("the gain is %+v with the events %q, want none", gain, n.events)
	}
}
