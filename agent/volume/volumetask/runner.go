// Package volumetask runs the servers' tasks for this node's volumes: it backs them up, and
// fills new ones from backups. api/volume/volumebackup has the protocol.
//
// A task keeps no state. After a crash its staging directory is removed, and it begins again.
package volumetask

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/agent/host/disks"
	"github.com/shepherd-project/shepherd/agent/host/loop"
	"github.com/shepherd-project/shepherd/agent/runtime"
	"github.com/shepherd-project/shepherd/agent/runtime/cgroup"
	"github.com/shepherd-project/shepherd/agent/upstream/apiclient"
	"github.com/shepherd-project/shepherd/agent/volume"
	"github.com/shepherd-project/shepherd/agent/volume/freezer"
	"github.com/shepherd-project/shepherd/agent/volume/restic"
	"github.com/shepherd-project/shepherd/agent/volume/staging"
	"github.com/shepherd-project/shepherd/api/volume/volumebackup"
)

// errOver is why a task stops that the servers no longer want.
var errOver = errors.New("the servers have ended the task")

// cgroupNames has the cgroup of restic for each kind of task.
var cgroupNames = map[volumebackup.Kind]string{volumebackup.KindBackup: "backup", volumebackup.KindFill: "fill"}

// KnownVolumes is localvolume.Manager.
type KnownVolumes interface {
	Any() bool
	Find(name string) *corev1.PersistentVolume
}

// Replicas is replicas.Manager.
type Replicas interface {
	KnownVolumes
	Read(name string, use func(dir string) error) error
	Snapshot(ctx context.Context, names []string, use func(roots []string) error) error
}

// Runtime is runtime.Runtime.
type Runtime interface {
	Pods(context.Context) []runtime.PodStatus
	ContainerGroups(podUID string) ([]cgroup.Group, error)
	Exec(ctx context.Context, podUID, container string, e runtime.ExecConfig) (int, error)
}

// Pods is podsync.Registry.
type Pods interface {
	Find(uid string) *corev1.Pod
	SetPaused(uid string, paused bool)
}

// Config configures a Runner.
type Config struct {
	// LocalDir is as in volume.Config.
	LocalDir string
	// Transport lists the tasks. Relay carries the reports, and the requests of restic.
	Transport, Relay http.RoundTripper
	Known            KnownVolumes
	KnownChanged     <-chan struct{} // is kicked after each change of Known; may be nil
	Volumes          *volume.LocalStore
	Replicas         Replicas    // may be nil
	Disks            disks.Owner // may be nil
	Runtime          Runtime
	Pods             Pods
	Freezer          freezer.Freezer
	Logger           hclog.Logger
}

// Runner runs one backup and one fill at a time. It is safe for concurrent use.
type Runner struct {
	cfg    Config
	logger hclog.Logger
	slots  map[volumebackup.Kind]chan struct{}
	disk   *diskGuard
	// pausing has an element while pods are frozen.
	pausing chan struct{}
	// cleaned ends the claim on the disk of what an earlier agent has left.
	cleaned func()
}

// New returns a Runner.
func New(cfg Config) *Runner {
	r := &Runner{cfg: cfg, logger: cfg.Logger.Named("backup"), slots: map[volumebackup.Kind]chan struct{}{}, disk: newDiskGuard(cfg.LocalDir, cfg.Disks)}
	r.pausing = make(chan struct{}, 1)
	for kind := range cgroupNames {
		r.slots[kind] = make(chan struct{}, 1)
	}
	r.cleaned = r.disk.register()
	return r
}

// Cleanup removes what the tasks of a killed agent have left.
func Cleanup(ctx context.Context, localDir string, f freezer.Freezer) error {
	h, err := cgroup.Detect()
	if err != nil {
		return err
	}
	for _, name := range cgroupNames {
		if g := f.Sibling(h, name); g.Exists() {
			err = errors.Join(err, g.Kill(ctx), g.Remove())
		}
	}
	return errors.Join(err, staging.Clear(ctx, localDir))
}

// IsStaging reports whether a task, or an earlier agent, has files on the disk. They go if it is nearly full.
func (r *Runner) IsStaging() bool { return r.disk.users.Load() > 0 }

// Run runs tasks until ctx ends. The pods must have been adopted.
func (r *Runner) Run(ctx context.Context) {
	if err := Cleanup(ctx, r.cfg.LocalDir, r.cfg.Freezer); err != nil && ctx.Err() == nil {
		r.logger.Warn("cannot remove what an interrupted backup has left", "error", err)
	}
	r.cleaned()
	var wg sync.WaitGroup
	defer wg.Wait()
	started := map[string]context.CancelCauseFunc{} // while they are listed, so that none runs twice
	follow := func(tasks []volumebackup.Task) {
		for id, cancel := range started {
			if !slices.ContainsFunc(tasks, func(t volumebackup.Task) bool { return t.ID == id }) {
				cancel(errOver)
				delete(started, id)
			}
		}
		for _, t := range tasks {
			if started[t.ID] == nil {
				ctx, cancel := context.WithCancelCause(ctx)
				started[t.ID] = cancel
				wg.Go(func() { (&task{Runner: r, Task: t}).run(ctx) })
			}
		}
	}
	loop.Every(ctx, r.logger, "volume tasks", volumebackup.PollInterval, r.cfg.KnownChanged, func(ctx context.Context) {
		if err := r.watch(ctx, follow); err != nil {
			r.logger.Debug("cannot watch the volume tasks", "error", err)
		}
	})
}

// watch calls each with the node's tasks, and again at each change until the server ends the watch.
func (r *Runner) watch(ctx context.Context, each func([]volumebackup.Task)) error {
	if !r.cfg.Known.Any() && (r.cfg.Replicas == nil || !r.cfg.Replicas.Any()) {
		each(nil)
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, apiclient.Timeout+volumebackup.WatchDuration)
	defer cancel()
	return apiclient.Stream(ctx, r.cfg.Transport, volumebackup.PathTasks+"?"+volumebackup.ParamWatch+"=true", each)
}

// find returns a volume. The watch may deliver it later than its task.
func (r *Runner) find(ctx context.Context, name string) (*corev1.PersistentVolume, error) {
	ctx, cancel := context.WithTimeout(ctx, apiclient.Timeout)
	defer cancel()
	for {
		if v := r.cfg.Known.Find(name); v != nil {
			return v, nil
		}
		if r.cfg.Replicas != nil && r.cfg.Replicas.Find(name) != nil {
			return r.cfg.Replicas.Find(name), nil
		}
		if !loop.Sleep(ctx, 100*time.Millisecond) {
			return nil, fmt.Errorf("volume %s is not on this node", name)
		}
	}
}

// tempSpace is ample for the packs that restic is writing, and for its cache.
const tempSpace = 256 << 20

// job describes a run of restic in dir.
func (t *task) job(v volumebackup.Volume, stagingDir, dir string, progress func(_, _ int64)) (restic.Job, error) {
	h, err := cgroup.Detect()
	if err == nil && t.cfg.Freezer.Scope != nil {
		err = t.cfg.Freezer.Scope.Ensure()
	}
	if err != nil {
		return restic.Job{}, err
	}
	return restic.Job{
		Relay: t.cfg.Relay, Repository: v.Repository, Password: v.Password, Dir: dir,
		TempDir: filepath.Join(stagingDir, "temp"), TempInMemory: !t.disk.has(tempSpace),
		Group: t.cfg.Freezer.Sibling(h, cgroupNames[t.Kind]), Progress: progress,
	}, nil
}
