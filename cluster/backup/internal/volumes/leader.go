package volumes

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/shepherd-project/shepherd/api/base/loop"
	"github.com/shepherd-project/shepherd/api/volume/volumebackup"
	"github.com/shepherd-project/shepherd/cluster/backup/internal/vault"
	"github.com/shepherd-project/shepherd/fsm"
)

const (
	// tick and idleTick are the shortest and the longest time between two steps without a Kick.
	tick, idleTick = time.Second, time.Minute
	// maxBackups limits the backups in flight. One that takes longer than slowBackup no longer
	// counts, so that no node can hold up the others.
	maxBackups, slowBackup = 4, 5 * time.Minute
	// A task fails if its node is silent for silenceTimeout, and a backup also after backupTimeout.
	silenceTimeout, backupTimeout = 2 * time.Minute, 48 * time.Hour
	// startTimeout limits the preparation of a backup's repositories.
	startTimeout = 2 * time.Minute
	// keepDone is how long a restore that is done stays in the status.
	keepDone = 24 * time.Hour
)

// leader is the work of one term.
type leader struct {
	*Service
	term    uint64
	ctx     context.Context // ends with the term; guarded by mu
	located located         // guarded by mu
}

// Run does the leader's work whenever this server leads, until stopCh is closed.
func (s *Service) Run(stopCh <-chan struct{}) {
	defer s.stop()
	loop.WhileLeading(s.cfg.Node, stopCh, s.lead)
}

func (s *Service) lead(term uint64, stopCh <-chan struct{}) {
	l := &leader{Service: s, term: term}
	s.cfg.Runner.Run(stopCh, loop.Loop{Name: "volume backups", Reconcile: l.reconcile, Period: idleTick, Kick: s.kick})
	s.mu.Lock()
	defer s.mu.Unlock()
	s.leader = nil
	clear(s.contacts)
	s.meetings.keep(nil)
}

func (l *leader) reconcile(ctx context.Context) (loop.Result, error) {
	l.mu.Lock()
	l.ctx = ctx
	if ctx.Err() == nil { // from here on, requests can spawn jobs in this term
		l.leader = l
	}
	l.mu.Unlock()
	start := time.Now()
	idle, err := l.step(ctx)
	if idle && err == nil {
		return loop.Result{}, nil
	}
	if errors.Is(err, errConflict) {
		err = nil // the next step plans again
	}
	return loop.Result{After: max(tick, 20*time.Since(start))}, err // a step reads all claims
}

// step does what is next. It returns true if only a Kick can bring new work.
func (l *leader) step(ctx context.Context) (idle bool, err error) {
	w, err := l.world()
	if err != nil {
		return false, err
	}
	l.meetings.keep(w.tasks)
	c := new(change)
	for _, t := range w.tasks {
		if err := l.tend(c, w, t); err != nil {
			return false, err
		}
	}
	for o := range w.view.List(recordResource, "") {
		namespace, name, _ := strings.Cut(o.Key.Name, "/")
		if w.view.Get(fsm.Key{Resource: claimResource, Namespace: namespace, Name: name}) == nil && len(c.Ops) < 100 {
			c.remove(o) // the backups stay, and the passphrase opens them
		}
	}
	if c.err != nil || len(c.Ops) > 0 {
		return false, l.commit(ctx, l.term, c)
	}
	if !l.locateTarget(w) {
		return false, nil
	}
	if !w.writable() {
		return !w.schedule.Enabled && len(w.tasks) == 0, nil
	}
	claims, err := w.claims()
	if err != nil {
		return false, err
	}
	l.startMaintenance(w, claims)
	batches, err := w.due(claims, func(c *claim) bool { return l.hasJob(maintainJob + c.name()) })
	for _, b := range batches {
		if l.backupsInFlight(w) < maxBackups && !slices.ContainsFunc(b.nodes(), l.isStarting) {
			l.spawn(startJob+strings.Join(b.nodes(), " "), func(ctx context.Context) error { return l.start(ctx, w, b) })
		}
	}
	return false, err
}

// tend ends a task that is obsolete or silent, and repeats a restore that has failed.
func (l *leader) tend(c *change, w *world, t *task) error {
	valid, err := w.isValid(t)
	switch {
	case err != nil:
		return err
	case !valid, t.Done && w.elapsed(t.Time, keepDone):
		c.remove(t.object)
	case t.Done:
	case t.ID == "":
		if w.elapsed(t.Failed, restoreRetry.Delay(t.Failures-1)) {
			t.ID, t.Password = rand.Text(), rand.Text()
			c.save(t)
		}
	default:
		if why := l.timedOut(w, t); why != "" {
			return l.fail(c, w, t, why, false)
		}
	}
	return nil
}

// timedOut says why a task has failed without a result, or is "".
func (l *leader) timedOut(w *world, t *task) string {
	l.mu.Lock()
	defer l.mu.Unlock()
	maps.DeleteFunc(l.contacts, func(id string, c contact) bool {
		return time.Since(c.heard) > silenceTimeout && !slices.ContainsFunc(w.tasks, func(t *task) bool { return t.ID == id })
	})
	heard, known := l.contacts[t.ID]
	problem := w.nodeProblem(t.Node)
	switch {
	case !known, problem != "" && t.Kind == volumebackup.KindFill: // a restore waits for its node
		l.contacts[t.ID] = contact{began: time.Now(), heard: time.Now()}
	case time.Since(heard.began) > backupTimeout && t.Kind == volumebackup.KindBackup:
		return fmt.Sprintf("node %s has not finished within %v", t.Node, backupTimeout)
	case time.Since(heard.heard) < silenceTimeout:
	case problem != "":
		return problem
	case heard.reported:
		return fmt.Sprintf("node %s has stopped reporting on it: see the log of its agent", t.Node)
	default:
		return fmt.Sprintf("node %s has not begun it: see the log of its agent", t.Node)
	}
	return ""
}

func (l *leader) backupsInFlight(w *world) (n int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, t := range w.tasks {
		if t.Kind == volumebackup.KindBackup && time.Since(l.contacts[t.ID].began) < slowBackup {
			n++
		}
	}
	for name := range l.jobs {
		if strings.HasPrefix(name, startJob) {
			n++
		}
	}
	return n
}

// The names of jobs begin with these, and end with nodes, a task and a claim respectively.
const startJob, recordJob, maintainJob = "start ", "record ", "maintain "

// hasJob reports whether a job runs. A name that ends in a space stands for all of its kind.
func (s *Service) hasJob(name string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for running := range s.jobs {
		if running == name || strings.HasSuffix(name, " ") && strings.HasPrefix(running, name) {
			return true
		}
	}
	return false
}

// isStarting reports whether a job prepares a backup for the node.
func (s *Service) isStarting(node string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for running := range s.jobs {
		if nodes, starts := strings.CutPrefix(running, startJob); starts && slices.Contains(strings.Fields(nodes), node) {
			return true
		}
	}
	return false
}

// spawn runs I/O beside the loop, unless a job of that name runs.
func (l *leader) spawn(name string, job func(context.Context) error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.jobs[name] != nil || l.ctx.Err() != nil {
		return
	}
	ctx, cancel := context.WithCancel(l.ctx)
	l.jobs[name] = cancel
	loop.Go(ctx, func() {
		defer cancel()
		err := loop.Recover(ctx, func() error { return job(ctx) })
		if err != nil && ctx.Err() == nil && !errors.Is(err, errConflict) {
			l.cfg.Logger.Error("a step of volume backups failed", "step", name, "error", err)
		}
		l.mu.Lock()
		defer l.mu.Unlock()
		delete(l.jobs, name)
		if err == nil {
			l.Kick()
		}
	})
}

// start gives the nodes of a batch their tasks, in one command.
func (l *leader) start(ctx context.Context, w *world, b *batch) error {
	tasks := make([]*task, len(b.parts))
	failures := make([]error, len(b.parts))
	for i, part := range b.parts {
		tasks[i], failures[i] = newBackup(ctx, w, part)
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	now := l.cfg.Node.Now().UTC()
	change := new(change)
	for i, part := range b.parts {
		for _, c := range part {
			c.record.Unchecked = false // the next check covers it, and none may begin meanwhile
			if failures[i] != nil {
				c.record.endAttempt(w.schedule.Revision, w.view.Revision())
				c.record.fail(now, failures[i].Error(), false)
			}
			change.save(c.record)
		}
		if failures[i] == nil {
			tasks[i].Time = now
			tasks[i].membership = b.membership
			change.save(tasks[i])
		}
	}
	return errors.Join(errors.Join(failures...), l.commit(ctx, l.term, change))
}

// newBackup prepares the repositories of one node's claims, and returns the task for them.
func newBackup(ctx context.Context, w *world, part []*claim) (*task, error) {
	node := part[0].node
	t := &task{
		stored: stored{key: taskKey(node, string(volumebackup.KindBackup))}, Kind: volumebackup.KindBackup, Node: node,
		ID: rand.Text(), Password: rand.Text(), Revision: w.view.Revision(), Scope: w.scope, ScheduleRevision: w.schedule.Revision,
	}
	for _, c := range part {
		if err := loop.Recover(ctx, func() error { return prepare(ctx, w, c) }); err != nil { // a panic shows in the status
			return nil, err
		}
		v := taskVolume{Name: c.volume.Name, Namespace: c.Namespace, Claim: c.Name, Repository: c.record.Repository}
		if c.record.Newest.Repository == v.Repository.Path {
			v.Snapshot = c.record.Newest.Snapshot
		}
		t.Volumes = append(t.Volumes, v)
	}
	return t, nil
}

// prepare gives a claim's record a repository that exists.
func prepare(ctx context.Context, w *world, c *claim) error {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	r, store := c.record, w.schedule.Store
	if r.Scope == w.scope {
		err := r.Repository.in(store).Exists(ctx)
		if !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	created, err := vault.Create(ctx, store, vault.NewPath(c.Namespace, c.Name), w.schedule.Passphrases[0])
	if err == nil {
		r.Repository, r.Scope = repository{Path: created.Path, Key: created.Key}, w.scope
	}
	return err
}
