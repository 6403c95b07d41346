package backup

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/shepherd-project/shepherd/api/base/backoff"
	"github.com/shepherd-project/shepherd/api/base/datadir"
	"github.com/shepherd-project/shepherd/api/base/input"
	"github.com/shepherd-project/shepherd/api/base/loop"
	"github.com/shepherd-project/shepherd/cluster/backup/internal/vault"
	"github.com/shepherd-project/shepherd/fsm"
)

const (
	// A backup that failed is tried again after firstRetry, and then less often, up to retryAfter.
	firstRetry, retryAfter = 5 * time.Second, time.Minute
	// listTimeout limits a listing for a report.
	listTimeout = 10 * time.Second
	// lookAfter bounds the time between two looks at the directory: others may
	// remove files from it.
	lookAfter = 10 * time.Minute
	// attemptTimeout ends an attempt that hangs, unless the interval is longer.
	attemptTimeout = time.Hour
	// heldPoll is how often a keeper looks whether a restore has been confirmed.
	heldPoll = time.Second
)

// KeeperConfig is what a Keeper needs.
type KeeperConfig struct {
	Schedule
	Source *Source
	// LeadershipChanged is closed when this server begins or ceases to lead.
	LeadershipChanged func() <-chan struct{}
	// Usable, if set, must return nil for Dir to be read or written. It must not hang.
	Usable func(context.Context) error
	// Disk, if set, keeps backups in Dir from taking the space of the Raft log.
	Disk *Disk
	// Repaired, if set, receives when Usable has stopped failing.
	Repaired <-chan struct{}
	// Propose commits an operation; see ProposeOn. Without it, the passphrase of PassphraseFile is not recorded.
	Propose    func(context.Context, fsm.Op) error
	Logger     hclog.Logger
	Registerer prometheus.Registerer // nil if nobody wants metrics
}

// Keeper makes backups on a schedule in one target, and removes old ones. Only the leader's keeper
// works, except for the target KindLocal. When the next backup is due follows from those in the
// target: where the servers share it, a change of leader neither doubles a backup nor puts it
// off, and where they do not, a new leader begins with one.
type Keeper struct {
	cfg KeeperConfig
	metrics
	runner *loop.Runner
	kind   string
	target target
	secret func() ([]byte, error)
	// revision is that of the cluster's schedule. A backup from before it makes a new one due.
	revision uint64
	// since is when the schedule began, for a target without a backup.
	since time.Time
	// retention replaces cfg.Keep, which has no periods.
	retention Keep
	// diskSize returns the size of a disk that backups must not fill; nil for other targets.
	diskSize func() (uint64, error)
	// endpoint and propose are set for S3, whose intact backups are recorded; see readBackKey.
	endpoint string
	propose  func(context.Context, fsm.Op) error

	whole   *sync.Map // savedBackup -> whether it is intact; it outlives the keeper, and an attempt that hung may still use it
	listing input.Guard

	mu    sync.Mutex // guards state
	state keeperState
}

// keeperState is what a keeper has found since it last began to work.
type keeperState struct {
	listed   bool
	newest   savedBackup
	failures int
	failure  string // of the last attempt
	warning  string // about retention
	note     string // the same, but no fault
	deletes  bool   // S3 has not refused a deletion
	reminded time.Time
}

// NewKeeper returns a keeper that Run sets to work. The schedule must be
// valid and not off.
func NewKeeper(cfg KeeperConfig) (*Keeper, error) {
	runner, err := loop.NewRunner(cfg.Logger, cfg.Registerer)
	if err != nil {
		return nil, err
	}
	k := newKeeper(cfg, KindFlags, nil, newMetrics())
	k.runner = runner
	k.target = dirTarget{Dir: vault.Dir{Path: cfg.Dir, Admit: k.admit}, load: true}
	return k, register(cfg.Registerer, k.collectors()...)
}

func newKeeper(cfg KeeperConfig, kind string, t target, m metrics) *Keeper {
	return &Keeper{
		cfg: cfg, metrics: m, kind: kind, target: t, secret: cfg.passphrase, retention: Keep{Newest: cfg.Keep},
		whole: new(sync.Map), listing: input.Guard{Timeout: listTimeout},
	}
}

// active reports whether it is for this server to write to the target.
func (k *Keeper) active() bool {
	_, leading := k.cfg.Source.Cluster.Leadership()
	return k.cfg.Interval > 0 && (leading || k.kind == KindLocal)
}

// held reports whether the target may be in use by the original of this cluster; see fsm.RestoreKey.
func (k *Keeper) held() bool {
	return k.kind != KindLocal && k.cfg.Source.Store.View().RestoreUnconfirmed()
}

// remindOfHold logs that the target gets no backups: at once, and then every lookAfter.
func (k *Keeper) remindOfHold() {
	k.update(func(s *keeperState) {
		if time.Since(s.reminded) >= lookAfter {
			s.reminded = time.Now()
			k.cfg.Logger.Error("backups are paused: "+heldReason+". Unless this is a rehearsal, run `sheepctl cluster confirm-restore`", "target", k.target.String())
		}
	})
}

func (k *Keeper) update(change func(*keeperState)) keeperState {
	k.mu.Lock()
	defer k.mu.Unlock()
	change(&k.state)
	return k.state
}

// Run makes backups until stopCh is closed. One that is being made then, or when
// leadership is lost, is given up. Only a call to a file system that hangs outlives Run.
func (k *Keeper) Run(stopCh <-chan struct{}) {
	backups := loop.Loop{Name: k.kind + " backups", Reconcile: k.keep, Period: lookAfter, Kick: k.cfg.Repaired}
	if k.cfg.Interval <= 0 {
		<-stopCh
		return
	}
	if k.kind == KindLocal {
		k.runner.Run(stopCh, backups)
		return
	}
	leader := leadership{k.cfg.Source.Cluster, k.cfg.LeadershipChanged}
	loop.WhileLeading(leader, stopCh, func(_ uint64, termEnded <-chan struct{}) {
		k.runner.Run(termEnded, backups)
		k.update(func(s *keeperState) { *s = keeperState{} })
	})
}

// leadership joins the two halves of a loop.Leadership, which KeeperConfig has apart.
type leadership struct {
	Cluster
	changed func() <-chan struct{}
}

func (l leadership) LeadershipChanged() <-chan struct{} { return l.changed() }

// keep makes a backup if one is due, and returns how long to wait then.
func (k *Keeper) keep(ctx context.Context) (loop.Result, error) {
	wait, err := k.attempt(ctx)
	if ctx.Err() != nil { // one that was given up is no failure
		return loop.Result{}, ctx.Err()
	}
	if err == nil {
		k.update(func(s *keeperState) { s.failures, s.failure = 0, "" })
		return loop.Result{After: max(wait, time.Nanosecond)}, nil // 0 would mean a whole period
	}
	state := k.update(func(s *keeperState) { s.failures, s.failure = s.failures+1, displayed(err) })
	wait = min(backoff.Exponential{Base: firstRetry, Limit: retryAfter}.Delay(state.failures-1), k.cfg.Interval)
	k.results.WithLabelValues("failed").Inc()
	k.cfg.Logger.Error("scheduled backup failed; fix the cause, or save one manually with sheepctl backup save",
		"target", k.target.String(), "error", err, "again-in", wait)
	return loop.Result{After: wait}, err
}

// displayed returns an error as an operator is shown it.
func displayed(err error) string { return input.ErrorLine(datadir.DisplayError(err)) }

// attempt is once, but does not wait for a file system that hangs.
func (k *Keeper) attempt(ctx context.Context) (time.Duration, error) {
	ctx, cancel := context.WithTimeout(ctx, max(attemptTimeout, k.cfg.Interval))
	defer cancel()
	var wait time.Duration
	done := make(chan error, 1)
	loop.Go(ctx, func() {
		done <- loop.Recover(ctx, func() (err error) {
			wait, err = k.once(ctx)
			return err
		})
	})
	select {
	case err := <-done:
		return wait, err
	case <-ctx.Done():
		return 0, fmt.Errorf("%s does not respond: %w", k.target, ctx.Err())
	}
}

func (k *Keeper) usable(ctx context.Context) error {
	if k.cfg.Usable == nil {
		return nil
	}
	return k.cfg.Usable(ctx)
}

// admit checks a directory again: it may have been unmounted since the attempt began.
func (k *Keeper) admit(ctx context.Context, size int64) error {
	if err := k.usable(ctx); err != nil {
		return err
	}
	return k.cfg.Disk.ask(ctx, k.cfg.Dir, size)
}

func (k *Keeper) once(ctx context.Context) (time.Duration, error) {
	if k.held() {
		k.remindOfHold()
		return heldPoll, nil
	}
	if err := k.usable(ctx); err != nil {
		return 0, err
	}
	if err := k.recordPassphraseFile(ctx); err != nil {
		return 0, err
	}
	finished, begun, err := k.list(ctx)
	if err != nil {
		return 0, err
	}
	if err := k.retryReadBack(ctx, finished); err != nil {
		return 0, err
	}
	newest, found := k.newestWhole(ctx, finished)
	k.setNewest(newest)
	if found {
		if k.kind != KindFlags { // a full target must shrink when fewer backups are to be kept
			finished, begun = k.prune(ctx, newest, finished, begun), nil
		}
		if k.isCurrent(newest) {
			return k.untilNext(newest), nil
		}
	}
	start := time.Now()
	saved, err := k.save(ctx)
	if err != nil {
		return 0, err
	}
	k.seconds.Observe(time.Since(start).Seconds())
	k.results.WithLabelValues("saved").Inc()
	k.cfg.Logger.Info("scheduled backup saved", "file", k.target.String()+"/"+saved.name, "took", time.Since(start).Round(time.Millisecond))
	k.update(func(s *keeperState) { s.warning = "" })
	k.prune(ctx, saved, finished, begun)
	k.setNewest(saved)
	return max(0, k.untilNext(saved)), nil
}

// isCurrent reports whether no backup is due after b.
func (k *Keeper) isCurrent(b savedBackup) bool { return k.untilNext(b) > 0 && b.revision >= k.revision }

// retryReadBack fails while the current upload cannot be read. It is probably intact, and another
// one with each retry would fill the bucket.
func (k *Keeper) retryReadBack(ctx context.Context, finished []savedBackup) error {
	latest := latestFirst(k.cfg.Source.Cluster.Now(), finished)
	if k.kind != KindS3 || len(latest) == 0 || !k.isCurrent(latest[0]) {
		return nil
	}
	_, err := k.verify(ctx, latest[0])
	return err
}

func (k *Keeper) untilNext(b savedBackup) time.Duration {
	return b.made.Add(k.cfg.Interval).Sub(k.cfg.Source.Cluster.Now())
}

func (k *Keeper) setNewest(b savedBackup) {
	k.update(func(s *keeperState) { s.listed, s.newest = true, b })
	if b.name != "" {
		k.latest.Set(float64(b.made.Unix()))
	}
}

// save makes one backup.
func (k *Keeper) save(ctx context.Context) (savedBackup, error) {
	secret, err := k.secret()
	if err != nil {
		return savedBackup{}, err
	}
	c, err := k.cfg.Source.content(ctx, secret)
	if err != nil {
		return savedBackup{}, err
	}
	if err := k.mayUpload(c); err != nil {
		return savedBackup{}, err
	}
	saved, ok := parseName(c.name)
	if !ok {
		return saved, fmt.Errorf("the name of backup %s does not match the pattern of scheduled backups", c.name)
	}
	if err := k.target.save(ctx, c); err != nil {
		return saved, err
	}
	saved.size = c.size
	k.whole.Store(saved, true) // it was read back
	return saved, nil
}
