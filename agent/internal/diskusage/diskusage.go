// Package diskusage measures how full the node's disks and claims are, for the leader's findings. It keeps
// an hour of history. Requests get the last measurement, so a hung disk blocks none.
package diskusage

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/agent/host/diskspace"
	"github.com/shepherd-project/shepherd/agent/host/loop"
	"github.com/shepherd-project/shepherd/agent/host/tree"
	"github.com/shepherd-project/shepherd/agent/volume"
	"github.com/shepherd-project/shepherd/api/wire"
)

const (
	interval = 10 * time.Second
	// maxAge is how long a measurement counts.
	maxAge = 2 * time.Minute
)

// Config configures a Sampler.
type Config struct {
	// ImageDir and LocalDir may be on other disks than DataDir.
	DataDir, ImageDir, LocalDir string
	// ReplicaDir has the copies of replicated volumes, and LogDirs have the logs of pods.
	ReplicaDir string
	LogDirs    []string
	// OnOtherDisk and Kept are those of diskowner.Owner. Kept may be nil.
	OnOtherDisk func(dir string) bool
	Kept        func(dir string) []diskspace.Kept
	// Replicated is replicas.Manager.All. It may be nil.
	Replicated func() []*corev1.PersistentVolume
	// Mounted is podsync.Manager.ClaimSpace.
	Mounted func() (map[types.NamespacedName]*volume.Space, error)
	// LocalVolumes is localvolume.Manager.All, and LocalPath is volume.LocalStore.Path.
	LocalVolumes func() []*corev1.PersistentVolume
	LocalPath    func(*corev1.PersistentVolume) (string, error)
	Logger       hclog.Logger
}

// Sampler is safe for concurrent use.
type Sampler struct {
	cfg Config
	// walker counts the claims. The disks' other contents have their own, so that they delay no claim.
	walker, contents *walker
	history          history // belongs to sample

	mu      sync.Mutex
	disks   []wire.DiskUsage
	claims  []wire.ClaimUsage
	sampled time.Time
}

// New returns a Sampler.
func New(cfg Config) *Sampler {
	return &Sampler{cfg: cfg, walker: newWalker(), contents: newWalker(), history: history{}}
}

// Run measures until ctx ends.
func (s *Sampler) Run(ctx context.Context) {
	g := loop.NewGroup(ctx, s.cfg.Logger)
	defer g.Wait()
	g.Every("disk usage", interval, nil, s.sample)
	g.Every("volume usage", interval, s.walker.kick, s.walker.walkDue)
	g.Every("disk contents", interval, s.contents.kick, s.contents.walkDue)
}

// Current returns the last measurement, which nobody may change. It is empty if there is no recent one.
func (s *Sampler) Current() ([]wire.DiskUsage, []wire.ClaimUsage) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if time.Since(s.sampled) > maxAge {
		return nil, nil
	}
	return s.disks, s.claims
}

// MeasureClaim walks the directory of a local claim at once, behind no other walk. The result replaces that of the
// last walk, which may be hours old: the API admits a larger size by that figure, and `doctor` shows it.
func (s *Sampler) MeasureClaim(ctx context.Context, dir string) (tree.Usage, error) {
	begun := time.Now()
	used, err := tree.Measure(ctx, dir)
	if err == nil {
		s.walker.record(dir, wire.Space{Bytes: wire.Fill{Used: used.Bytes}}, begun)
	}
	return used, err
}

func (s *Sampler) sample(context.Context) {
	disks := []wire.DiskUsage{{Path: s.cfg.DataDir, Space: spaceAt(s.cfg.DataDir)}}
	localDisk := s.cfg.DataDir
	for _, dir := range []string{s.cfg.ImageDir, s.cfg.LocalDir} {
		if !s.cfg.OnOtherDisk(dir) {
			continue
		}
		disks = append(disks, wire.DiskUsage{Path: dir, Space: spaceAt(dir)})
		if dir == s.cfg.LocalDir {
			localDisk = dir
		}
	}
	claims := s.measureClaims(localDisk)
	now := time.Now()
	for i := range disks {
		disks[i].Contents = s.contentsOf(disks[i], localDisk, claims)
		s.addKept(&disks[i])
		s.history.add(disks[i].Path, &disks[i].Space, now)
	}
	for i := range claims {
		s.history.add(claims[i].Namespace+"/"+claims[i].Name, &claims[i].Space, now)
	}
	s.history.expire(now)

	s.mu.Lock()
	defer s.mu.Unlock()
	s.disks, s.claims, s.sampled = disks, claims, now
}

func (s *Sampler) measureClaims(localDisk string) (claims []wire.ClaimUsage) {
	mounted, err := s.cfg.Mounted()
	if err != nil {
		s.cfg.Logger.Warn("cannot measure the usage of mounted claims", "error", err)
	}
	for _, v := range s.cfg.LocalVolumes() {
		path, foreign := s.cfg.LocalPath(v)
		ref := v.Spec.ClaimRef
		if foreign != nil || ref == nil || v.Status.Phase != corev1.VolumeBound {
			continue
		}
		delete(mounted, types.NamespacedName{Namespace: ref.Namespace, Name: ref.Name})
		claim := wire.ClaimUsage{Namespace: ref.Namespace, Name: ref.Name, Disk: localDisk}
		if s.measureLocal(&claim, path, v.Spec.Capacity.Storage().Value()) {
			claims = append(claims, claim)
		}
	}
	for name, space := range mounted {
		claims = append(claims, wire.ClaimUsage{Namespace: name.Namespace, Name: name.Name, Space: spaceOf(space)})
	}
	slices.SortFunc(claims, func(a, b wire.ClaimUsage) int {
		return cmp.Or(cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Name, b.Name))
	})
	return claims
}

// measureLocal reports whether there is something to say. A missing directory has its own finding.
func (s *Sampler) measureLocal(claim *wire.ClaimUsage, path string, size int64) (known bool) {
	var own, disk unix.Statfs_t
	err := cmp.Or(unix.Statfs(path, &own), unix.Statfs(s.cfg.LocalDir, &disk))
	if err != nil {
		claim.Error = fmt.Sprintf("statfs %s: %v", path, err)
		return err != unix.ENOENT
	}
	// A directory with a project quota reports that as the size of its file system. The size of a pool, as
	// of ZFS, varies a little between two calls.
	hasQuota := own.Blocks < disk.Blocks-disk.Blocks/100
	claim.OwnDisk = own.Fsid != disk.Fsid
	if hasQuota || claim.OwnDisk {
		claim.Space = spaceAt(path)
		return true
	}
	claim.Unlimited = true
	claim.Space, known = s.walker.usage(path)
	claim.Bytes.Capacity = size
	return known
}

func spaceAt(dir string) wire.Space {
	var st unix.Statfs_t
	if err := unix.Statfs(dir, &st); err != nil {
		return wire.Space{Error: fmt.Sprintf("statfs %s: %v", dir, err)}
	}
	block := uint64(st.Bsize)
	return spaceOf(&volume.Space{
		Used: (st.Blocks - st.Bfree) * block, Available: st.Bavail * block,
		Files: st.Files, FilesUsed: st.Files - st.Ffree,
	})
}

func spaceOf(s *volume.Space) wire.Space {
	if s == nil {
		return wire.Space{Error: "its file system does not respond"}
	}
	return wire.Space{
		Bytes:  wire.Fill{Used: int64(s.Used), Capacity: int64(s.Used + s.Available)},
		Inodes: wire.Fill{Used: int64(s.FilesUsed), Capacity: int64(s.Files)},
	}
}
