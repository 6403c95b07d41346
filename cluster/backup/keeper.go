package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/shepherd-project/shepherd/cluster/storage"
)

const (
	// retryAfter bounds the time until a backup that failed is tried again.
	retryAfter = time.Minute
	// lookAfter bounds the time between two looks at the directory: others may
	// remove files from it.
	lookAfter = 10 * time.Minute
	// attemptTimeout ends an attempt that hangs, unless the interval is longer.
	attemptTimeout = time.Hour
	// cleanupTimeout is how long an attempt that was given up gets to remove its file.
	cleanupTimeout = 3 * time.Second
)

// KeeperConfig is what a Keeper needs.
type KeeperConfig struct {
	Schedule
	Source *Source
	// LeadershipChanged is closed when this server begins or ceases to lead.
	LeadershipChanged func() <-chan struct{}
	// Usable, if set, must return nil for Dir to be read or written. It must not hang.
	Usable func(context.Context) error
	// Repaired, if set, receives when Usable has stopped failing.
	Repaired   <-chan struct{}
	Logger     hclog.Logger
	Registerer prometheus.Registerer // nil if nobody wants metrics
}

// Keeper makes backups on a schedule, while this server leads, and removes
// old ones. When the next one is due follows from the files in the directory:
// where the servers share it, a change of leader neither doubles a backup nor
// puts it off, and where they do not, a new leader begins with one.
type Keeper struct {
	cfg   KeeperConfig
	whole sync.Map // file name -> whether it is intact; an attempt that hung may still use it

	latest  prometheus.Gauge
	results *prometheus.CounterVec
	seconds prometheus.Histogram
}

// NewKeeper returns a keeper that Run sets to work. The schedule must be
// valid and not off.
func NewKeeper(cfg KeeperConfig) (*Keeper, error) {
	k := &Keeper{
		cfg: cfg,
		latest: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "shepherd_backup_last_success_timestamp_seconds",
			Help: "Unix time of the newest valid backup in --backup-dir that this server saw as leader; 0 if none. Alert on the maximum over all servers.",
		}),
		results: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "shepherd_backups_total",
			Help: "Scheduled backups by result: saved, failed, or unpruned (saved too, but old ones could not be removed).",
		}, []string{"result"}),
		seconds: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name: "shepherd_backup_seconds", Help: "Time to write and verify a scheduled backup.", Buckets: prometheus.ExponentialBuckets(0.05, 2, 14),
		}),
	}
	for _, r := range []string{"saved", "failed", "unpruned"} {
		k.results.WithLabelValues(r)
	}
	if cfg.Registerer == nil {
		return k, nil
	}
	for _, c := range []prometheus.Collector{k.latest, k.results, k.seconds} {
		if err := cfg.Registerer.Register(c); err != nil {
			return nil, fmt.Errorf("register metrics: %w", err)
		}
	}
	return k, nil
}

// Run makes backups until stopCh is closed. One that is being made then, or when
// leadership is lost, is given up. Only a call to a file system that hangs outlives Run.
func (k *Keeper) Run(stopCh <-chan struct{}) {
	for {
		changed := k.cfg.LeadershipChanged()
		wait := lookAfter
		if _, leading := k.cfg.Source.Cluster.Leadership(); leading {
			wait = k.keepUntil(stopCh, changed)
		}
		select {
		case <-stopCh:
			return
		default: // it goes before the timer
		}
		select {
		case <-time.After(wait):
		case <-changed:
		case <-k.cfg.Repaired:
		case <-stopCh:
			return
		}
	}
}

// keepUntil is keep, given up once one of the channels is closed.
func (k *Keeper) keepUntil(stopCh, changed <-chan struct{}) time.Duration {
	ctx, cancel := context.WithCancel(context.Background())
	watched := make(chan struct{})
	go func() {
		defer close(watched)
		select {
		case <-stopCh:
		case <-changed:
		case <-ctx.Done():
		}
		cancel()
	}()
	wait := k.keep(ctx)
	cancel()
	<-watched
	return wait
}

// keep makes a backup if one is due, and returns how long to wait then.
func (k *Keeper) keep(ctx context.Context) time.Duration {
	wait, err := k.attempt(ctx)
	if err == nil || ctx.Err() != nil { // one that was given up is no failure
		return min(wait, lookAfter)
	}
	wait = min(retryAfter, k.cfg.Interval)
	k.results.WithLabelValues("failed").Inc()
	k.cfg.Logger.Error("scheduled backup failed; fix the cause, or save one manually with sheepctl backup save",
		"dir", k.cfg.Dir, "error", err, "again-in", wait)
	return wait
}

// attempt is once, but does not wait for a file system that hangs.
func (k *Keeper) attempt(ctx context.Context) (time.Duration, error) {
	ctx, cancel := context.WithTimeout(ctx, max(attemptTimeout, k.cfg.Interval))
	defer cancel()
	var wait time.Duration
	done := make(chan error, 1)
	go func() {
		var err error
		wait, err = k.once(ctx)
		done <- err
	}()
	select {
	case err := <-done:
		return wait, err
	case <-ctx.Done():
	}
	select {
	case err := <-done:
		return wait, err
	case <-time.After(cleanupTimeout):
		return 0, fmt.Errorf("%s does not respond: %w", k.cfg.Subject(), ctx.Err())
	}
}

func (k *Keeper) usable(ctx context.Context) error {
	if k.cfg.Usable == nil {
		return nil
	}
	return k.cfg.Usable(ctx)
}

func (k *Keeper) once(ctx context.Context) (time.Duration, error) {
	if err := k.usable(ctx); err != nil {
		return 0, err
	}
	finished, begun, err := k.list()
	if err != nil {
		return 0, err
	}
	now := k.cfg.Source.Cluster.Now()
	for _, b := range latestFirst(now, finished) {
		if !k.isWhole(b) {
			continue
		}
		k.latest.Set(float64(b.made.Unix()))
		if wait := b.made.Add(k.cfg.Interval).Sub(now); wait > 0 {
			return wait, nil
		}
		break
	}
	start := time.Now()
	saved, err := k.save(ctx)
	if err != nil {
		return 0, err
	}
	k.seconds.Observe(time.Since(start).Seconds())
	k.results.WithLabelValues("saved").Inc()
	k.latest.Set(float64(saved.made.Unix()))
	k.cfg.Logger.Info("scheduled backup saved", "file", filepath.Join(k.cfg.Dir, saved.name), "took", time.Since(start).Round(time.Millisecond))
	if err := k.prune(saved, finished, begun); err != nil {
		k.results.WithLabelValues("unpruned").Inc()
		k.cfg.Logger.Error("old backups could not be removed and take up space; remove them manually or correct the directory's owner and mode", "dir", k.cfg.Dir, "error", err)
	}
	return max(0, saved.made.Add(k.cfg.Interval).Sub(k.cfg.Source.Cluster.Now())), nil
}

// list returns this cluster's scheduled backups, and those that were begun.
func (k *Keeper) list() (finished, begun []savedBackup, err error) {
	entries, err := os.ReadDir(k.cfg.Dir)
	if err != nil {
		return nil, nil, storage.Explain("look for backups in", k.cfg.Dir, err)
	}
	id := k.cfg.Source.CA.ClusterID()
	for _, e := range entries {
		b, ok := parseName(e.Name())
		switch {
		case !ok || b.cluster != id || !e.Type().IsRegular():
		case b.begun:
			begun = append(begun, b)
		default:
			finished = append(finished, b)
		}
	}
	return finished, begun, nil
}

// isWhole reads a file's checksum, once in the keeper's life: it never changes.
func (k *Keeper) isWhole(b savedBackup) bool {
	if whole, known := k.whole.Load(b.name); known {
		return whole.(bool)
	}
	path := filepath.Join(k.cfg.Dir, b.name)
	h, err := ReadHeader(path)
	if err == nil && h.ClusterID != b.cluster {
		err = fmt.Errorf("%w: it belongs to cluster %s", ErrDamaged, h.ClusterID)
	}
	if err != nil {
		k.cfg.Logger.Warn("ignoring an invalid backup; check the disk and remove the file", "file", path, "error", err)
	}
	if unreadable := new(fs.PathError); !errors.As(err, &unreadable) { // that may pass
		k.whole.Store(b.name, err == nil)
	}
	return err == nil
}

// save makes one backup.
func (k *Keeper) save(ctx context.Context) (savedBackup, error) {
	secret, err := k.cfg.passphrase()
	if err != nil {
		return savedBackup{}, err
	}
	h, write, err := k.cfg.Source.Take(ctx)
	if err != nil {
		return savedBackup{}, err
	}
	name := nameOf(h)
	_, err = Save(filepath.Join(k.cfg.Dir, name), secret, func(w io.Writer) error {
		// The open file pins the file system, which may have been unmounted since the first check.
		if err := k.usable(ctx); err != nil {
			return err
		}
		return write(&writerUntil{ctx, w}, secret)
	})
	if err != nil {
		return savedBackup{}, err
	}
	k.whole.Store(name, true) // it was read back
	saved, ok := parseName(name)
	if !ok {
		return saved, fmt.Errorf("the name of backup %s does not match the pattern of scheduled backups", name)
	}
	return saved, nil
}

// prune removes what the new backup makes superfluous, of this cluster alone.
func (k *Keeper) prune(saved savedBackup, finished, begun []savedBackup) error {
	var good []savedBackup
	for _, b := range finished {
		if k.isWhole(b) {
			good = append(good, b)
		}
	}
	var errs []error
	for _, name := range toPrune(saved, k.cfg.Keep, good, begun) {
		if err := os.Remove(filepath.Join(k.cfg.Dir, name)); err != nil && !errors.Is(err, os.ErrNotExist) {
			errs = append(errs, err)
			continue
		}
		k.whole.Delete(name)
	}
	return errors.Join(errs...)
}

// writerUntil fails once its context has ended.
type writerUntil struct {
	ctx context.Context
	w   io.Writer
}

func (w *writerUntil) Write(p []byte) (int, error) {
	if err := w.ctx.Err(); err != nil {
		return 0, err
	}
	return w.w.Write(p)
}
