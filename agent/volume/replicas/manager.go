package replicas

import (
	"context"
	"errors"
	"io/fs"
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/watch"

	"github.com/shepherd-project/shepherd/agent/host/disks"
	"github.com/shepherd-project/shepherd/agent/host/loop"
	"github.com/shepherd-project/shepherd/agent/upstream/listwatch"
	"github.com/shepherd-project/shepherd/agent/volume/replicas/drbd"
	"github.com/shepherd-project/shepherd/api/volume/replica"
)

const (
	// pollInterval is how soon a change of DRBD's state is seen. Held writes wait for that.
	pollInterval = 200 * time.Millisecond
	// checkInterval is how soon a node gets the feature after its packages were installed.
	checkInterval = 20 * time.Second
)

// Kernel is drbd.Kernel.
type Kernel interface {
	Check(context.Context) error
	States() (map[uint32]drbd.State, error)
	Status(minor uint16) (drbd.Status, error)
	Replaced(minor uint16, dir string) (bool, error)

	CreateCopy(ctx context.Context, minor uint16, dir string, c drbd.Content) error
	Attach(ctx context.Context, minor uint16, dir string) error
	Connect(ctx context.Context, minor uint16, l drbd.Link, secret string, discard bool) error
	Disconnect(ctx context.Context, minor uint16, l drbd.Link) error
	Promote(ctx context.Context, minor uint16, force bool) error
	Resume(ctx context.Context, minor uint16) error
	Detach(ctx context.Context, minor uint16, l drbd.Link) (clean bool, err error)

	Mounted(minor uint16, use func(root string) error) error
	Unmount(minor uint16) error

	Reserve(dir string, size int64) error
	Extend(ctx context.Context, minor uint16, dir string, size int64) error
	Resize(ctx context.Context, minor uint16) error
	GrowFilesystem(minor uint16, size int64) error
	Verify(ctx context.Context, minor uint16) error
	Snapshot(ctx context.Context, minors []uint16) (roots []string, err error)
	EndSnapshot(ctx context.Context, minor uint16) error
}

// API is a client for PersistentVolumes. Its lists are linearizable.
type API interface {
	List(context.Context, metav1.ListOptions) (*corev1.PersistentVolumeList, error)
	Watch(context.Context, metav1.ListOptions) (watch.Interface, error)
	Patch(ctx context.Context, name string, pt types.PatchType, data []byte, o metav1.PatchOptions, subresources ...string) (*corev1.PersistentVolume, error)
}

// Pods acts on the pods that use a volume.
type Pods struct {
	// Kill returns when no process of the pod can return from a system call.
	Kill func(ctx context.Context, uid string) error
	// Unmount detaches the pod's mounts of a PersistentVolume, which has these names in its spec.
	Unmount func(uid, volume string, names []string) error
	// Wake says that a volume can be mounted now.
	Wake func(uid string)
}

// Config configures a Manager. Stop and ShutDown need only the directories, Kernel, Pods and Logger.
type Config struct {
	NodeName string
	// DataDir has a directory for each copy, and RunDir one for each attachment.
	DataDir, RunDir string
	Kernel          Kernel
	API             API
	// RunReflector is nodewatch.Watcher.RunReflector.
	RunReflector func(ctx context.Context, name string, r *listwatch.Reflector)
	// Addresses returns the IPs of a node, if it is known.
	Addresses func(node string) []netip.Addr
	// SetPeers gets the address and port of each copy's peer, whenever they may have changed.
	SetPeers func([]netip.AddrPort)
	// LocalPath returns the directory of a local PersistentVolume once no pod uses it, or fs.ErrNotExist.
	LocalPath func(ctx context.Context, name string) (string, error)
	// Disks is asked for the room of each copy. It may be nil.
	Disks disks.Owner
	Pods  Pods
	// IsReady asks the servers whether a node is Ready.
	IsReady func(ctx context.Context, node string) (bool, error)
	// HookShutdown makes a shutdown of the host call ShutDown, even if no agent runs then. It may be nil.
	HookShutdown func(context.Context) error
	// UnstableInodes turns the detection of copied files off, for a disk that gives all files new inodes at a reboot.
	UnstableInodes bool
	// Now is the cluster time.
	Now func() time.Time
	// NodeStatus is kicked when the node has gained the feature.
	NodeStatus chan<- struct{}
	Logger     hclog.Logger
}

// Manager runs the node's copies. It is safe for concurrent use.
type Manager struct {
	cfg         Config
	unsupported atomic.Pointer[error]
	changed     chan struct{} // a worker has been added
	relabel     chan struct{} // a volume has changed
	labelling   sync.Mutex    // held while a label is changed; locked before mu

	mu      sync.Mutex // locked before a worker's
	volumes map[string]*corev1.PersistentVolume
	history uint64 // of the latest list
	workers map[string]*worker
}

// New finds the attachments of the previous agent, and changes nothing in the kernel.
func New(ctx context.Context, cfg Config) (*Manager, error) {
	m := &Manager{cfg: cfg, changed: make(chan struct{}, 1), workers: map[string]*worker{}}
	m.relabel = make(chan struct{}, 1)
	m.unsupported.Store(new(cfg.Kernel.Check(ctx)))
	entries, err := os.ReadDir(cfg.RunDir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	for _, e := range entries {
		if !strings.HasPrefix(e.Name(), ".") {
			w := newWorker(m, e.Name())
			if w.attachment, err = loadAttachment(w.attachmentPath()); err != nil {
				return nil, err
			}
			if err := w.distrustReplacedFiles(); err != nil {
				w.logger.Error("cannot check that the copy's files are those in use: if they were moved, rebuild it", "error", err)
			}
			m.workers[w.name] = w
		}
	}
	return m, nil
}

// Unsupported says why the node cannot hold a copy, or is nil.
func (m *Manager) Unsupported() error { return *m.unsupported.Load() }

// Run works until ctx ends. The copies stay as they are then.
func (m *Manager) Run(ctx context.Context) {
	if len(m.list()) == 0 && !m.awaitSupport(ctx) { // attached copies need their workers in any case
		return
	}
	m.publishPeers()
	g := loop.NewGroup(ctx, m.cfg.Logger)
	defer g.Wait()
	g.Go("replicated volume watch", func(ctx context.Context) { m.cfg.RunReflector(ctx, "replicated volume watch", m.reflector()) })
	g.Every("labels of replicated volumes", labelInterval, m.relabel, func(context.Context) { m.labelCopies() })
	var running sync.WaitGroup
	var hook sync.Once
	defer running.Wait()
	if m.Unsupported() != nil {
		running.Go(func() { m.awaitSupport(ctx) })
	}
	var before map[uint32]drbd.State
	for wait := time.Duration(0); loop.SleepOrKick(ctx, wait, m.changed); {
		workers := m.list()
		wait = pollInterval
		if len(workers) == 0 {
			wait = time.Hour
		}
		if len(workers) > 0 && m.cfg.HookShutdown != nil {
			hook.Do(func() { running.Go(func() { m.hookShutdown(ctx) }) })
		}
		states, _ := m.cfg.Kernel.States() // each worker reports the error of its own Status
		for _, w := range workers {
			if !w.started.Swap(true) {
				running.Go(func() { w.run(ctx) })
			} else if port := uint32(w.attached().Port); states[port] != before[port] {
				loop.Kick(w.kick)
			}
		}
		before = states
	}
}

// awaitSupport repeats the check of the host until it passes, or ctx ends.
func (m *Manager) awaitSupport(ctx context.Context) bool {
	if err := m.Unsupported(); err != nil {
		m.cfg.Logger.Info("this node cannot hold replicated volumes", "reason", err)
	}
	for m.Unsupported() != nil {
		if !loop.Sleep(ctx, checkInterval) {
			return false
		}
		if m.cfg.Kernel.Check(ctx) == nil {
			m.unsupported.Store(new(error))
			loop.Kick(m.cfg.NodeStatus)
		}
	}
	return true
}

// list returns the workers by name.
func (m *Manager) list() (workers []*worker) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, name := range slices.Sorted(maps.Keys(m.workers)) {
		workers = append(workers, m.workers[name])
	}
	return workers
}

// All returns the volumes for which the node has, or should have, a copy.
func (m *Manager) All() (volumes []*corev1.PersistentVolume) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for name := range m.workers {
		if v := m.volumes[name]; v != nil {
			volumes = append(volumes, v)
		}
	}
	return volumes
}

func (m *Manager) find(name string) *worker {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.workers[name]
}

func (m *Manager) publishPeers() {
	if m.cfg.SetPeers == nil {
		return
	}
	m.mu.Lock() // so that the last call has the last state
	defer m.mu.Unlock()
	var peers []netip.AddrPort
	for _, w := range m.workers {
		if a := w.attached(); a.Link.Peer.IsValid() {
			peers = append(peers, netip.AddrPortFrom(a.Link.Peer, a.Port))
		}
	}
	m.cfg.SetPeers(peers)
}

const selector = replica.Selector + "=true"

func (m *Manager) reflector() *listwatch.Reflector {
	return &listwatch.Reflector{
		List: func(ctx context.Context, o metav1.ListOptions) (runtime.Object, error) {
			o.FieldSelector = selector
			return m.cfg.API.List(ctx, o)
		},
		Watch: func(ctx context.Context, o metav1.ListOptions) (watch.Interface, error) {
			o.FieldSelector = selector
			return m.cfg.API.Watch(ctx, o)
		},
		Replace: func(revision string, items []runtime.Object) error {
			history, err := historyOf(revision)
			if err != nil {
				return err
			}
			volumes := map[string]*corev1.PersistentVolume{}
			for _, item := range items {
				if v, ok := item.(*corev1.PersistentVolume); ok {
					volumes[v.Name] = v
				}
			}
			m.mu.Lock()
			m.volumes, m.history = volumes, history
			m.mu.Unlock()
			for _, name := range slices.Sorted(maps.Keys(volumes)) {
				m.notice(volumes[name])
			}
			for _, w := range m.list() {
				loop.Kick(w.kick)
			}
			return nil
		},
		Apply: func(kind watch.EventType, obj runtime.Object) error {
			if v, ok := obj.(*corev1.PersistentVolume); ok {
				m.mu.Lock()
				m.volumes[v.Name] = v
				if kind == watch.Deleted {
					delete(m.volumes, v.Name)
				}
				m.mu.Unlock()
				m.notice(v)
			}
			return nil
		},
	}
}

func historyOf(revision string) (uint64, error) {
	number, err := strconv.ParseUint(revision, 10, 64)
	return replica.HistoryOf(number), err
}

// notice wakes the volume's worker. It adds one if the node has, or should have, a copy.
func (m *Manager) notice(v *corev1.PersistentVolume) {
	if m.find(v.Name) == nil {
		if r, err := replica.Of(v); err != nil || r.On(m.cfg.NodeName) == nil && !exists(filepath.Join(m.cfg.DataDir, v.Name)) {
			return
		}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	w := m.workers[v.Name]
	if w == nil {
		w = newWorker(m, v.Name)
		m.workers[v.Name] = w
		loop.Kick(m.changed)
	}
	if v.DeletionTimestamp != nil {
		w.interruptCreate()
	}
	loop.Kick(w.kick)
	loop.Kick(m.relabel)
}

// forget removes a worker that has nothing left to do, unless its volume has changed meanwhile.
func (m *Manager) forget(w *worker) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(w.kick) > 0 {
		return false
	}
	delete(m.workers, w.name)
	return true
}

// cached returns the watch's view of a volume. ok is false before the first list.
func (m *Manager) cached(name string) (v view, ok bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return viewOf(m.volumes[name], m.history), m.volumes != nil
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return !errors.Is(err, fs.ErrNotExist)
}
