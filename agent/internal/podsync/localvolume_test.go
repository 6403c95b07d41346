package podsync

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/watch"

	"github.com/shepherd-project/shepherd/agent/host/diskspace"
	"github.com/shepherd-project/shepherd/agent/host/tree"
	"github.com/shepherd-project/shepherd/agent/upstream/agenttest"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// onDisk is a volume of this node with data of its own.
func (n *node) onDisk(name string, bytes int) (*corev1.PersistentVolume, string) {
	n.t.Helper()
	v := &corev1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: name, Finalizers: []string{wire.FinalizerLocalData}}}
	v.Spec.Local, v.Spec.ClaimRef = &corev1.LocalVolumeSource{Path: name}, &corev1.ObjectReference{Namespace: "default", Name: "data"}
	v.Spec.Capacity = corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("1Mi")}
	v.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimDelete
	v.Status.Phase = corev1.VolumeBound
	path, err := n.cfg.Volumes.Local().Path(v)
	if err == nil {
		err = os.MkdirAll(path, 0o700)
	}
	if err == nil {
		err = os.WriteFile(filepath.Join(path, "file"), make([]byte, bytes), 0o600)
	}
	if err != nil {
		n.t.Fatal(err)
	}
	if err := n.local.Reflector().Apply(watch.Added, v); err != nil {
		n.t.Fatal(err)
	}
	return v, path
}

// Data goes only with a volume that is deleted, is not to be retained, and has no claim.
func TestDataThatStays(t *testing.T) {
	onNode(t, func(n *node) {
		deleted := &metav1.Time{Time: time.Now()}
		for name, change := range map[string]func(*corev1.PersistentVolume){
			"in-use": func(*corev1.PersistentVolume) {},
			"claimed": func(v *corev1.PersistentVolume) {
				v.DeletionTimestamp, v.Finalizers = deleted, append(v.Finalizers, "kubernetes.io/pv-protection")
			},
			"retained": func(v *corev1.PersistentVolume) {
				v.DeletionTimestamp, v.Spec.PersistentVolumeReclaimPolicy = deleted, corev1.PersistentVolumeReclaimRetain
			},
		} {
			v, path := n.onDisk(name, 1)
			change(v)
			n.local.Reclaim(context.Background())
			if _, err := os.Stat(filepath.Join(path, "file")); err != nil {
				t.Errorf("%s: %v", name, err)
			}
		}
		v, path := n.onDisk("deleted", 1)
		v.DeletionTimestamp = deleted
		n.local.Reclaim(context.Background())
		if _, err := os.Stat(path); !os.IsNotExist(err) {
			t.Errorf("that of a deleted volume: %v", err)
		}
		if got := n.cluster.Released; !slices.Equal(got, []string{"deleted"}) {
			t.Errorf("the servers are told of %v", got)
		}
	})
}

// A volume that goes on filling the disk beyond its size gets only its own pod evicted.
func TestVolumeFillsTheDisk(t *testing.T) {
	testenv.Root(t)
	for claim, want := range map[string]corev1.PodPhase{"data": corev1.PodFailed, "other": corev1.PodPending} {
		onNode(t, func(n *node) {
			synctest.Wait() // a first check that saw the full disk without the pod would take its files for growth
			_, dir := n.onDisk("pvc-1", 7<<20)
			n.runtime.mu.Lock()
			n.space = diskspace.Space{Total: tree.Usage{Bytes: 100 << 20, Files: 1000}, Free: tree.Usage{Bytes: 1 << 20, Files: 500}}
			n.runtime.disk = map[string]tree.Usage{"a": {Bytes: 4 << 20}} // this causes no eviction
			n.runtime.mu.Unlock()
			pod := agenttest.Pod("a")
			pod.Namespace = "default"
			pod.Spec.Volumes = []corev1.Volume{{Name: "v", VolumeSource: corev1.VolumeSource{
				PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: claim}}}}
			n.run(pod)
			if got := n.after(time.Minute); got.Status.Phase == corev1.PodFailed {
				t.Errorf("the pod with claim %s was evicted before the claim grew", claim)
			}
			if err := os.WriteFile(filepath.Join(dir, "more"), make([]byte, 2<<20), 0o600); err != nil {
				t.Fatal(err)
			}
			got := n.after(time.Minute)
			if got.Status.Phase != want || want == corev1.PodFailed && !strings.Contains(got.Status.Message, "claim data uses 8Mi more than its size") {
				t.Errorf("the pod with claim %s: %s, %q", claim, got.Status.Phase, got.Status.Message)
			}
			n.cluster.Delete(0)
			n.after(time.Minute)
		})
	}
}
