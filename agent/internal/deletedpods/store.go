// Package deletedpods keeps the exit state, the last output and the log files of this node's deleted pods.
// They stay on the node, because tenants' output must not fill the Raft log.
//
// A pod worker only opens the logs, and lets the runtime move them. The Store's goroutine reads and writes, so
// a slow or full disk costs a record, and never a deletion. Nothing is synced: after a crash of the
// machine, a damaged file is removed.
//
//	DIR/UID.json       a deleted pod: one line of JSON for its record, one for the output of its runs
//	DIR/live/UID.json  the record of an existing pod, in case it is deleted while no agent runs
//	DIR/logs/UID/      the log files of a deleted pod. They have a budget of their own, and go before its record
//	DIR/dropped.json   the last record of each workload that has gone before its time
package deletedpods

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/shepherd-project/shepherd/agent/host/loop"
	"github.com/shepherd-project/shepherd/agent/host/poduid"
	"github.com/shepherd-project/shepherd/agent/runtime"
	"github.com/shepherd-project/shepherd/api/wire/postmortem"
)

const (
	maxAge = postmortem.MaxAge
	// maxBytes limits all records of a node. Each counts as minCharge at least, which limits their number.
	maxBytes, minCharge = 64 << 20, 16 << 10
	// maxLines and maxRunBytes limit the output of one run, and maxPodBytes that of a pod.
	maxLines, maxRunBytes, maxPodBytes = 1000, 64 << 10, 256 << 10
	// maxQueued limits the pods whose logs are open and not yet read.
	maxQueued     = 256
	sweepInterval = time.Minute
)

// Logs opens container logs; see runtime.Runtime. An open log stays readable after its removal.
type Logs interface {
	Logs(ctx context.Context, podUID, container string, o runtime.LogOptions) (io.ReadCloser, error)
	LogDir(podUID string) (runtime.LogDir, error)
	KeepLogs(podUID string, to runtime.LogDir)
}

// Config configures a Store.
type Config struct {
	Dir    string
	Logs   Logs
	Now    func() time.Time // the cluster's time
	Logger hclog.Logger
}

// record is the first line of a file.
type record struct {
	postmortem.Pod
	// Revision is a resourceVersion of the pod. It is lower than that of any later namespace of its name.
	Revision uint64 `json:"revision"`
	// LogBytes is the size of its log files. In an entry it is 0 once they are gone.
	LogBytes int64 `json:"logBytes,omitempty"`
}

// entry is a deleted pod in memory.
type entry struct {
	record       // without messages and containers
	size   int64 // of its file
	hasRun bool
	// noticed is when Deleted was first found to be in the future.
	noticed time.Time
}

// age counts a date in the future from when it was noticed, so that a wrong clock does not keep it for ever.
// The date stays, because the present clock may be the wrong one.
func (e *entry) age(now time.Time) time.Duration {
	if !e.Deleted.After(now) {
		e.noticed = time.Time{}
		return now.Sub(e.Deleted)
	}
	if e.noticed.IsZero() {
		e.noticed = now
	}
	return now.Sub(e.noticed)
}

func (e *entry) charge() int64 { return max(e.size, minCharge) }

// Store is safe for concurrent use. A nil one keeps nothing.
type Store struct {
	cfg         Config
	maxBytes    int64
	maxLogBytes int64
	began       time.Time
	wake        chan struct{}

	mu      sync.Mutex // never held during I/O
	deleted map[string]*entry
	live    map[string]*livePod
	queue   []*Capture
	idle    chan struct{} // closed while the queue is empty and its last pod is stored

	stray          map[string]bool // see removeStrayLogs
	dropped        []record        // oldest first
	droppedUnsaved bool
}

// Open reads what earlier agents have kept. It logs and skips what it cannot read.
func Open(cfg Config) *Store {
	s := &Store{cfg: cfg, maxBytes: maxBytes, maxLogBytes: maxLogBytes, began: time.Now(), wake: make(chan struct{}, 1),
		deleted: map[string]*entry{}, live: map[string]*livePod{}, idle: make(chan struct{})}
	close(s.idle)
	s.load(cfg.Dir, s.indexLocked)
	kept := s.keptLogs()
	for uid, e := range s.deleted {
		if !kept[uid] {
			e.LogBytes = 0
		}
	}
	s.loadDropped()
	s.load(s.liveDir(), func(r record, _ int64) { s.live[r.UID] = &livePod{record: r} })
	return s
}

func (s *Store) liveDir() string            { return filepath.Join(s.cfg.Dir, "live") }
func (s *Store) path(uid string) string     { return filepath.Join(s.cfg.Dir, uid+".json") }
func (s *Store) livePath(uid string) string { return filepath.Join(s.liveDir(), uid+".json") }

func (s *Store) load(dir string, add func(r record, size int64)) {
	files, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		s.cfg.Logger.Warn("cannot list the records of deleted pods", "error", err)
	}
	for _, f := range files {
		uid, _, _ := strings.Cut(f.Name(), ".")
		if !poduid.Valid(uid) {
			continue
		}
		path := filepath.Join(dir, f.Name())
		r, size, err := readRecord(path, false)
		if err != nil || f.Name() != r.UID+".json" {
			s.cfg.Logger.Info("removing an incomplete record of a pod", "path", path, "error", err)
			s.remove(path)
			continue
		}
		add(r, size)
	}
}

func (s *Store) indexLocked(r record, size int64) {
	hasRun := len(runs(&r.Pod)) > 0
	r.Containers, r.Message = nil, ""
	s.deleted[r.UID] = &entry{record: r, size: size, hasRun: hasRun}
}

func (s *Store) remove(paths ...string) {
	for _, path := range paths {
		err := os.Remove(path)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			s.cfg.Logger.Warn("cannot remove the record of a pod", "error", err)
		}
	}
}

// Run writes and expires records until ctx ends, and then writes what is queued.
func (s *Store) Run(ctx context.Context) {
	g := loop.NewGroup(ctx, s.cfg.Logger)
	defer g.Wait()
	g.Go("expiry of deleted pods", func(ctx context.Context) {
		for loop.Sleep(ctx, sweepInterval) { // not at once: the cluster's time is not known yet
			s.expire()
			s.removeStrayLogs()
		}
	})
	loop.Every(ctx, s.cfg.Logger, "deleted pods", sweepInterval, s.wake, func(context.Context) { s.flush() })
	s.flush()
}

func (s *Store) flush() {
	for c := s.dequeue(); c != nil; c = s.dequeue() {
		s.store(c)
	}
	s.saveLive()
	s.saveDropped()
}

func (s *Store) dequeue() *Capture {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.queue) > 0 {
		c := s.queue[0]
		s.queue[0], s.queue = nil, s.queue[1:]
		return c
	}
	if !s.isIdleLocked() {
		close(s.idle)
	}
	return nil
}

func (s *Store) isIdleLocked() bool {
	select {
	case <-s.idle:
		return true
	default:
		return false
	}
}

// store keeps the first record of a pod: a repeated removal no longer finds its logs.
func (s *Store) store(c *Capture) {
	defer c.close()
	uid := c.record.UID
	s.mu.Lock()
	_, known := s.deleted[uid]
	s.mu.Unlock()
	defer s.forgetLive(uid) // only then, so that the pod is always among the existing or the deleted ones
	if known {
		return
	}
	c.record.LogBytes = s.measureLogs(uid)
	size, err := writeRecord(s.path(uid), c.record, c.readOutput())
	s.mu.Lock()
	if err == nil {
		s.indexLocked(c.record, size)
	} else {
		s.noteDroppedLocked(c.record)
	}
	s.mu.Unlock()
	if err != nil {
		s.cfg.Logger.Warn("the output of a deleted pod was not kept", "pod", c.record.Namespace+"/"+c.record.Name, "error", err)
		s.removeLogs(uid)
		return
	}
	s.shrinkLogs(s.maxLogBytes)
	s.shrink(s.maxBytes)
}

func (s *Store) forgetLive(uid string) {
	s.mu.Lock()
	delete(s.live, uid)
	s.mu.Unlock()
	s.remove(s.livePath(uid))
}
