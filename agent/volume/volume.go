// Package volume prepares the volumes of pods on the node: directories, memory
// file systems, and files made from ConfigMaps, Secrets and the pod itself.
//
// A pod's volumes live in two directories named after its UID, one on disk
// and one in the run directory. Files made from objects are replaced as a
// whole by one rename, so a container never reads half of an update.
package volume

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/agent/host/tree"
	"github.com/shepherd-project/shepherd/agent/volume/csi"
	"github.com/shepherd-project/shepherd/agent/volume/replicas"
	"github.com/shepherd-project/shepherd/api/base/datadir"
)

var (
	// ErrUnsupported is returned for a kind of volume that this node cannot
	// provide.
	ErrUnsupported = errors.New("unsupported volume")
	// ErrInvalid is returned for a volume or mount that can never work as
	// written.
	ErrInvalid = errors.New("invalid volume")
	// ErrMissing is returned for an object or a key that must be there and is not.
	ErrMissing = errors.New("not found")
)

// memoryBytes is the place for the files that are made from objects for one
// pod. Those of a volume are there twice while an update switches over.
const memoryBytes = 64 << 20

var errNoPlace = fmt.Errorf("a pod's volumes are limited to %d MiB of ConfigMaps and Secrets: %w", memoryBytes>>20, unix.ENOSPC)

// Objects reads what volumes are made from. Its errors say when an object
// does not exist, in the manner of apimachinery's errors.IsNotFound.
type Objects interface {
	ConfigMap(ctx context.Context, namespace, name string) (*corev1.ConfigMap, error)
	Secret(ctx context.Context, namespace, name string) (*corev1.Secret, error)
}

// Claims reads claims and the volumes that they are bound to, with the same errors.
type Claims interface {
	Claim(ctx context.Context, namespace, name string) (*corev1.PersistentVolumeClaim, error)
	Volume(ctx context.Context, name string) (*corev1.PersistentVolume, error)
}

// Tokens gives the tokens of service accounts.
type Tokens interface {
	// Token is one for the pod, as the projection asks for it. It may be called again at
	// any time, and returns the same one for the better part of its life.
	Token(ctx context.Context, pod *corev1.Pod, p *corev1.ServiceAccountTokenProjection) (string, error)
}

// Config says where volumes live.
type Config struct {
	// Rehearsal refuses CSI and NFS volumes, whose data a test restore would share with its original.
	Rehearsal bool
	// NodeName is for the advice about local volumes.
	NodeName string
	// DataDir holds volumes on disk, RunDir those that must not touch one.
	DataDir, RunDir string
	// LocalDir holds the data of persistent volumes. It outlives pods.
	LocalDir string
	// Held is the directory that has DataDir and LocalDir. No volume is made or removed while it is
	// displaced. It may be nil.
	Held *datadir.Dir
	// KubeletDir holds the sockets and mounts of CSI drivers, and shows volumes to backup tools;
	// "" for none.
	KubeletDir string
	// CSI provides the volumes of CSI drivers. It may be nil.
	CSI *csi.Manager
	// Replicas provides replicated volumes. It may be nil.
	Replicas *replicas.Manager
	// Objects reads ConfigMaps and Secrets.
	Objects Objects
	Claims  Claims
	Tokens  Tokens
	// States may be nil if no pod is started.
	States States
	// Logger may be nil.
	Logger hclog.Logger
}

// Manager makes and removes the volumes of pods. It is safe for concurrent
// use for different pods.
type Manager struct {
	cfg     Config
	metrics *metrics
	local   *LocalStore
	waiting sync.Map // paths of mounts that the kernel waits for
	shares  sync.Map // *input.Guard by path, while a call is in flight; see onShare
	held    sync.Map // UIDs of pods, see exclusively
	podDirs sync.Map // *podDir by UID
	// heldClaims has an error by claim; see HoldClaim.
	heldClaims sync.Map
}

// New returns a manager; no volume is made before Setup.
func New(cfg Config) (*Manager, error) {
	if !filepath.IsAbs(cfg.DataDir) || !filepath.IsAbs(cfg.RunDir) || !filepath.IsAbs(cfg.LocalDir) {
		return nil, fmt.Errorf("volume directories %q, %q and %q: must be absolute paths", cfg.DataDir, cfg.RunDir, cfg.LocalDir)
	}
	if cfg.Objects == nil || cfg.Claims == nil || cfg.Tokens == nil {
		return nil, errors.New("volumes: no source of objects, of claims or of tokens")
	}
	if cfg.Logger == nil {
		cfg.Logger = hclog.NewNullLogger()
	}
	m := &Manager{cfg: cfg, metrics: newMetrics()}
	m.local = openLocalStore(&m.cfg)
	return m, nil
}

// Local returns the store of the node's local volumes.
func (m *Manager) Local() *LocalStore { return m.local }

// Info is what a downward API volume may need besides the pod.
type Info struct {
	PodIP, HostIP string
	// Resource returns the value of a resource field as a string.
	Resource func(pod *corev1.Pod, container string, ref *corev1.ResourceFieldSelector) (string, error)
	// Field returns the value of a pod field as a string.
	Field func(pod *corev1.Pod, path string) (string, error)
	// Deleted takes the files of objects and keys that do not exist for deleted:
	// they go, and ErrMissing says so. Otherwise a volume that lacks something
	// stays as it is.
	Deleted bool
	// Running says that the pod has a live sandbox, whose mounts must stay.
	Running bool
	// Node returns this node, or nil while it is unknown. Without the function, no node affinity is checked.
	Node func() *corev1.Node
	// Lease is that of a fenced pod.
	Lease time.Duration
	// Notice tells the pod's owner of something about a volume. It may be nil.
	Notice func(reason, message string)
}

// Mount is one volume mount of a container, ready for the runtime.
type Mount struct {
	Source, Target string
	ReadOnly       bool
	Follows        bool // what the machine mounts below Source later is to appear
	Bidirectional  bool // as Follows, and the container's mounts appear on the machine
	// NoExec, NoSuid and NoDev are its bindMountOptions.
	NoExec, NoSuid, NoDev bool
	// Image is the name of an image volume. Source is then a path in its image.
	Image string
}

func (m *Manager) diskDir(uid string) string   { return filepath.Join(m.cfg.DataDir, uid) }
func (m *Manager) memoryDir(uid string) string { return filepath.Join(m.cfg.RunDir, uid) }

// Setup makes all volumes of the pod, or brings those made from objects up to
// date. It may be called again at any time. One that cannot be made keeps no
// other from being brought up to date.
func (m *Manager) Setup(ctx context.Context, pod *corev1.Pod, info Info) error {
	if len(pod.Spec.Volumes) == 0 {
		m.expose(ctx, pod, nil, info)
		return nil
	}
	if err := m.cfg.Held.Check(); err != nil {
		return err
	}
	for _, dir := range []string{m.cfg.DataDir, m.cfg.RunDir} {
		// Secrets are in there, and what containers have made, programs of root included:
		// nothing for other users of the machine. Containers get each volume by itself.
		if err := errors.Join(os.MkdirAll(dir, 0o700), os.Chmod(dir, 0o700)); err != nil {
			return err
		}
	}
	if err := m.makeMemoryDir(pod); err != nil {
		return err
	}
	var errs []error
	var ready []*corev1.Volume
	space := &objectSpace{m: m, pod: pod}
	for i := range pod.Spec.Volumes {
		v := &pod.Spec.Volumes[i]
		start := time.Now()
		err := m.setup(ctx, pod, v, info, space)
		m.metrics.setUp(pod, v, start, err)
		if err != nil {
			errs = append(errs, fmt.Errorf("volume %q: %w", v.Name, err))
		} else {
			ready = append(ready, v)
		}
	}
	m.expose(ctx, pod, ready, info)
	return errors.Join(append(errs, m.cfg.Held.Check())...)
}

// makeMemoryDir gives the pod a file system of its own: a thousand volumes of
// one large object fill that, not the run directory that all pods need.
func (m *Manager) makeMemoryDir(pod *corev1.Pod) error {
	dir := m.memoryDir(string(pod.UID))
	if isMount(dir) {
		return nil
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	// A pod of an earlier version has its volumes in a plain directory. An empty one is from an interrupted call.
	if entries, err := os.ReadDir(dir); err != nil || len(entries) > 0 {
		return err
	}
	if err := mountObjectSpace(pod, dir); err != nil {
		return errors.Join(fmt.Errorf("mount the pod's volumes: %w", err), os.Remove(dir))
	}
	return nil
}

func (m *Manager) setup(ctx context.Context, pod *corev1.Pod, v *corev1.Volume, info Info, space *objectSpace) error {
	if err := checkName(v.Name); err != nil {
		return err
	}
	path := m.path(pod, v)
	switch {
	case v.HostPath != nil:
		if err := m.prepareKubeletDir(path); err != nil {
			return err
		}
		if t := v.HostPath.Type; info.Running && (t == nil || *t == corev1.HostPathUnset) {
			_, err := m.Stat(ctx, path) // it may be a socket that its daemon is about to create again
			return err
		}
		return m.prepareHostPath(ctx, v.HostPath)
	case v.Image != nil:
		return nil // each container mounts it by itself
	case v.EmptyDir != nil:
		return m.emptyDir(pod, v, path)
	case v.PersistentVolumeClaim != nil, v.Ephemeral != nil, v.NFS != nil, v.CSI != nil:
		return m.mounted(ctx, pod, v, path, info)
	case isFromObjects(v):
		p := payload{m: m, pod: pod, info: info, files: map[string]file{}}
		if err := p.collect(ctx, v); err != nil {
			return err
		}
		if len(p.missing) > 0 && !info.Deleted {
			return errors.Join(p.missing...)
		}
		if err := os.MkdirAll(path, 0o755); err != nil {
			return err
		}
		return errors.Join(append(p.missing, space.write(path, p.files))...)
	}
	return ErrUnsupported
}

// path is where a volume is on this machine.
func (m *Manager) path(pod *corev1.Pod, v *corev1.Volume) string {
	switch {
	case v.HostPath != nil:
		return filepath.Clean(v.HostPath.Path)
	case v.EmptyDir != nil && v.EmptyDir.Medium == corev1.StorageMediumDefault:
		return filepath.Join(m.diskDir(string(pod.UID)), v.Name)
	}
	return filepath.Join(m.memoryDir(string(pod.UID)), v.Name)
}

func checkName(name string) error {
	if name == "" || name != filepath.Base(name) || strings.HasPrefix(name, ".") {
		return fmt.Errorf("%w: name %q", ErrInvalid, name)
	}
	return nil
}

// emptyDir makes the directory, with the file system of its medium.
func (m *Manager) emptyDir(pod *corev1.Pod, v *corev1.Volume, path string) error {
	_, err := os.Lstat(path)
	fresh := errors.Is(err, fs.ErrNotExist)
	if err := os.MkdirAll(path, 0o755); err != nil {
		return err
	}
	if mounted, err := mountMedium(pod, v.EmptyDir, path); err != nil || !fresh && !mounted {
		return err
	}
	mode := uint32(0o777)
	if v.EmptyDir.Mode != nil {
		mode = uint32(*v.EmptyDir.Mode) & 0o1777
	} else if v.EmptyDir.Medium == corev1.StorageMediumMemory {
		mode |= unix.S_ISVTX // as in every tmpfs: some programs take no other directory for their temporary files
	}
	if gid := fsGroup(pod); gid != nil {
		if err := os.Chown(path, -1, int(*gid)); err != nil {
			return err
		}
		mode |= unix.S_ISGID | 0o770 // as in Kubernetes, fsGroup adds these to any mode
	}
	return os.NewSyscallError("chmod", unix.Chmod(path, mode))
}

func fsGroup(pod *corev1.Pod) *int64 {
	if pod.Spec.SecurityContext == nil {
		return nil
	}
	return pod.Spec.SecurityContext.FSGroup
}

// isMount says whether something is mounted on path itself.
func isMount(path string) bool {
	var self, parent unix.Statx_t
	flags := unix.AT_SYMLINK_NOFOLLOW | unix.AT_NO_AUTOMOUNT
	if unix.Statx(unix.AT_FDCWD, path, flags, unix.STATX_MNT_ID, &self) != nil ||
		unix.Statx(unix.AT_FDCWD, filepath.Dir(path), flags, unix.STATX_MNT_ID, &parent) != nil {
		return false
	}
	return self.Mnt_id != parent.Mnt_id
}

// DiskUsage returns what each emptyDir of the pod takes of the disk. It can take
// long, and returns what it has counted with an error.
func (m *Manager) DiskUsage(ctx context.Context, pod *corev1.Pod) (map[string]tree.Usage, error) {
	out := map[string]tree.Usage{}
	var errs []error
	for i := range pod.Spec.Volumes {
		v := &pod.Spec.Volumes[i]
		if v.EmptyDir == nil || v.EmptyDir.Medium != corev1.StorageMediumDefault {
			continue
		}
		u, err := tree.Measure(ctx, m.path(pod, v))
		out[v.Name] = u
		errs = append(errs, err)
	}
	return out, errors.Join(errs...)
}

// MemoryUsage returns how many bytes of memory the pod's emptyDirs there take.
func (m *Manager) MemoryUsage(pod *corev1.Pod) (bytes int64) {
	for i := range pod.Spec.Volumes {
		v := &pod.Spec.Volumes[i]
		if v.EmptyDir == nil || v.EmptyDir.Medium != corev1.StorageMediumMemory {
			continue
		}
		var st unix.Statfs_t
		if path := m.path(pod, v); isMount(path) && unix.Statfs(path, &st) == nil { // else it is gone, or not made yet
			bytes += int64(st.Blocks-st.Bfree) * st.Bsize
		}
	}
	return bytes
}

// Remove takes away all volumes of a pod, whatever its containers have put into
// them. Host paths and persistent volumes are left alone. Nothing there is no error.
func (m *Manager) Remove(ctx context.Context, uid string) error {
	start := time.Now()
	err := m.remove(ctx, uid)
	m.metrics.removed(uid, start, err)
	return err
}

func (m *Manager) remove(ctx context.Context, uid string) error {
	if err := errors.Join(checkName(uid), m.cfg.Held.Check()); err != nil {
		return err
	}
	if err := m.local.endUses(uid); err != nil {
		return err
	}
	errs := []error{m.removePodDir(uid)}
	for _, parent := range []string{m.cfg.RunDir, m.cfg.DataDir} {
		dir := filepath.Join(parent, uid)
		if err := unmountBelow(dir); err != nil {
			// Removing through a mount would delete somebody's files.
			errs = append(errs, err)
			continue
		}
		errs = append(errs, tree.Discard(ctx, m.cfg.Logger, dir, parent))
	}
	if err := errors.Join(errs...); err != nil {
		return err // a volume must not be unstaged while the pod's mount holds it
	}
	if err := m.cfg.Replicas.Release(uid); err != nil || m.cfg.CSI == nil {
		return err
	}
	return m.cfg.CSI.Unpublish(ctx, uid)
}

// Sweep removes volumes that could not be removed, or not soon, with their
// pods. Call it now and then.
func (m *Manager) Sweep(ctx context.Context) error {
	return errors.Join(tree.Sweep(ctx, m.cfg.RunDir), tree.Sweep(ctx, m.cfg.DataDir), tree.Sweep(ctx, m.cfg.LocalDir))
}

// Pods returns the UIDs of all pods that have volumes here.
func (m *Manager) Pods() ([]string, error) {
	seen := map[string]bool{}
	var out []string
	for _, dir := range []string{m.cfg.DataDir, m.cfg.RunDir, m.recordDir()} {
		entries, err := os.ReadDir(dir)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, fmt.Errorf("list volumes: %w", err)
		}
		for _, e := range entries {
			if !seen[e.Name()] && !tree.IsAside(e.Name()) {
				seen[e.Name()] = true
				out = append(out, e.Name())
			}
		}
	}
	for _, u := range m.cfg.CSI.Uses("") {
		if !seen[u.PodUID] {
			seen[u.PodUID] = true
			out = append(out, u.PodUID)
		}
	}
	return out, nil
}

// Cleanup removes the volumes of every pod, and seals the local ones.
func (m *Manager) Cleanup(ctx context.Context) error {
	uids, err := m.Pods()
	errs := []error{err}
	for _, uid := range uids {
		errs = append(errs, m.Remove(ctx, uid))
	}
	errs = append(errs, m.local.Seal(), m.Sweep(ctx), m.removePluginDir(m.local.originalsDir()))
	return errors.Join(errs...)
}
