package diskusage

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/agent/volume"
	"github.com/shepherd-project/shepherd/api/wire"
)

func TestClaimsAreMeasured(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "rows"), make([]byte, 2<<20), 0o600); err != nil {
		t.Fatal(err)
	}
	local := &corev1.PersistentVolume{Status: corev1.PersistentVolumeStatus{Phase: corev1.VolumeBound}}
	local.Spec.ClaimRef = &corev1.ObjectReference{Name: "local"}
	local.Spec.Capacity = corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("1Mi")}
	s := New(Config{
		DataDir: dir, LocalDir: dir, OnOtherDisk: func(string) bool { return false },
		LocalVolumes: func() []*corev1.PersistentVolume { return []*corev1.PersistentVolume{local} },
		LocalPath:    func(*corev1.PersistentVolume) (string, error) { return dir, nil },
		Mounted: func() (map[types.NamespacedName]*volume.Space, error) {
			space := &volume.Space{Capacity: 100, Used: 90, Available: 5}
			return map[types.NamespacedName]*volume.Space{{Name: "csi"}: space, {Name: "hung"}: nil, {Name: "local"}: space}, nil
		},
	})
	s.sample(t.Context())
	s.walker.walkDue(t.Context())
	s.sample(t.Context())
	disks, claims := s.Current()
	if len(disks) != 1 || disks[0].Bytes.Capacity == 0 || len(claims) != 3 {
		t.Fatalf("got %+v and %+v", disks, claims)
	}
	if claims[0].Bytes != (wire.Fill{Used: 90, Capacity: 95, Peak: 90}) || claims[1].Error == "" {
		t.Errorf("the mounted claims are %+v", claims[:2])
	}
	if c := claims[2]; !c.Unlimited || c.Disk != dir || c.Bytes.Used>>20 != 2 || c.Bytes.Capacity != 1<<20 {
		t.Errorf("the local claim is %+v", c)
	}

	// The walk of a stopped claim waits for no other, and an older walk that ends later does not replace it.
	earlier := time.Now()
	if err := os.WriteFile(filepath.Join(dir, "rows"), make([]byte, 5<<20), 0o600); err != nil {
		t.Fatal(err)
	}
	used, err := s.MeasureClaim(t.Context(), dir)
	s.walker.record(dir, wire.Space{}, earlier)
	s.sample(t.Context())
	if _, claims := s.Current(); err != nil || used.Bytes>>20 != 5 || claims[2].Bytes.Used != used.Bytes {
		t.Errorf("after a walk that found %+v, %v, the local claim is %+v", used, err, claims[2])
	}
}

func TestHistory(t *testing.T) {
	for name, c := range map[string]struct {
		used         func(minute int64) int64
		peak, growth int64
	}{
		"steady growth":  {func(minute int64) int64 { return minute }, 100, 60},
		"one large file": {func(minute int64) int64 { return minute / 93 * 500 }, 500, 0},
		"shrinking":      {func(minute int64) int64 { return 100 - minute }, 60, 0},
	} {
		h := history{}
		var space wire.Space
		for minute := range int64(101) {
			space = wire.Space{Bytes: wire.Fill{Used: c.used(minute)}}
			h.expire(time.Unix(60*minute, 0))
			h.add("disk", &space, time.Unix(60*minute, 0))
		}
		if space.Bytes.Peak != c.peak || space.Bytes.Growth != c.growth {
			t.Errorf("%s: got %+v, want the peak %d and the growth %d", name, space.Bytes, c.peak, c.growth)
		}
	}
}
