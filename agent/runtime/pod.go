package runtime

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/shepherd-project/shepherd/agent/host/mounts"
	"github.com/shepherd-project/shepherd/agent/runtime/cgroup"
	"github.com/shepherd-project/shepherd/agent/runtime/shim"
)

// killTimeout bounds the death of killed processes.
const killTimeout = 30 * time.Second

// podRecord is the intent to run a pod, written before anything else of it.
type podRecord struct {
	Version   int       `json:"version"`
	BootID    string    `json:"bootID"`
	CreatedAt time.Time `json:"createdAt"`
	Config    PodConfig `json:"config"`            // fields by their Go names
	HugeTLB   bool      `json:"hugeTLB,omitempty"` // its cgroups have that controller
	FirstID   uint32    `json:"firstID,omitempty"` // host ID of root in the pod's user namespace
	Nested    bool      `json:"nested,omitempty"`  // its containers' cgroups are below nestedGroup
}

// pod is what the agent knows of one pod.
type pod struct {
	r      *Runtime
	record podRecord
	root   cgroup.Group  // one of Runtime.roots
	turn   chan struct{} // capacity 1: held by the operation that changes the pod
	starts chan struct{} // one for each command on its way into the pod
	userNS *userNS       // for its first shim; closed afterwards

	// Guarded by Runtime.mu.
	shims      []*link // the newest last; none: dead
	creating   bool
	removing   bool
	killed     bool // by KillPod, so the end of its shim is no fault
	timedOut   bool // a command with Reap has timed out
	attached   int  // sessions of Attach
	containers map[string]*containerState
}

type containerState struct {
	shim.Status
	labels  map[string]string
	link    *link           // to the shim that runs it or ran it
	earlier *containerState // what another shim says of an earlier attempt
}

func newPod(r *Runtime, rec podRecord) *pod {
	return &pod{r: r, record: rec, root: r.rootOf(rec.Config.UID, r.root), turn: make(chan struct{}, 1), starts: make(chan struct{}, maxStarts), containers: map[string]*containerState{}}
}

func (p *pod) uid() string { return p.record.Config.UID }
func (p *pod) dir() string { return p.r.podDir(p.uid()) }

// take waits for the pod's turn.
func (p *pod) take(ctx context.Context) error {
	select {
	case p.turn <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (p *pod) release() { <-p.turn }

func (p *pod) statusLocked() PodStatus {
	c := &p.record.Config
	s := PodStatus{
		UID: c.UID, Namespace: c.Namespace, Name: c.Name, NetNS: c.NetNS,
		CreatedAt: p.record.CreatedAt, Labels: c.Labels, Alive: len(p.shims) > 0, Leased: c.Lease > 0,
	}
	if s.Alive {
		s.PID = p.shims[0].process.pid
	}
	for _, st := range p.containers {
		s.Containers = append(s.Containers, ContainerStatus{
			Name: st.Name, Attempt: st.Attempt, State: st.State, PID: st.PID, ExitCode: st.ExitCode,
			Signal: st.Signal, OOMKilled: st.OOMKilled(), OOMKills: st.OOMKills, Reason: st.Reason,
			StartedAt: st.StartedAt, FinishedAt: st.FinishedAt, Labels: st.labels, User: st.User,
		})
	}
	slices.SortFunc(s.Containers, func(a, b ContainerStatus) int { return strings.Compare(a.Name, b.Name) })
	return s
}

// alive returns the newest shim of a pod that is neither dead nor being removed.
func (p *pod) alive() (*link, error) {
	p.r.mu.Lock()
	defer p.r.mu.Unlock()
	if len(p.shims) == 0 || p.removing {
		return nil, fmt.Errorf("pod %s: %w", p.uid(), ErrPodDead)
	}
	return p.shims[len(p.shims)-1], nil
}

func (p *pod) labels(name string, attempt int) map[string]string {
	var rec containerRecord
	if err := shim.ReadRecord(filepath.Join(p.r.attemptDir(p.uid(), name, attempt), containerFile), &rec); err != nil {
		p.r.log.Warn("labels of a container are lost", "pod", p.uid(), "container", name, "error", err)
		return nil
	}
	return rec.Config.Labels
}

// observeAll takes a shim's answer to a greeting.
func (p *pod) observeAll(l *link, all []shim.Status) {
	p.r.mu.Lock()
	for name, c := range p.containers {
		if c.link == l && !slices.ContainsFunc(all, func(s shim.Status) bool { return s.Name == name }) {
			delete(p.containers, name)
		}
	}
	p.r.mu.Unlock()
	for _, s := range all {
		p.observe(l, s)
	}
}

// observe takes an event of a shim.
func (p *pod) observe(l *link, s shim.Status) {
	p.r.mu.Lock()
	defer p.r.mu.Unlock()
	old := p.containers[s.Name]
	switch {
	case s.State == shim.Gone:
		delete(p.containers, s.Name)
		if old != nil && old.earlier != nil {
			p.containers[s.Name] = old.earlier
		}
	case old != nil && old.Attempt == s.Attempt:
		old.Status, old.link = s, l
	case old != nil && old.Attempt > s.Attempt && old.link != l:
		return // a later attempt runs under another shim
	default:
		c := &containerState{Status: s, labels: p.labels(s.Name, s.Attempt), link: l}
		if old != nil && old.link != l {
			c.earlier = old
		}
		p.containers[s.Name] = c
	}
	if s.State == shim.Exited && !p.removing && !p.r.closed {
		p.r.work.Go(func() { p.tidy(s.Name, s.Attempt) })
	}
	p.r.notify()
}

// tidy takes away what an ended attempt does not need any more.
func (p *pod) tidy(name string, attempt int) {
	err := errors.Join(
		p.attemptGroup(name, attempt).Remove(),
		p.r.discard(context.Background(), p.r.attemptLayer(p.uid(), name, attempt)))
	if err != nil {
		// RemovePod and the next start try again.
		p.r.log.Debug("clean up after a container", "pod", p.uid(), "container", name, "error", err)
	}
}

// disconnected handles the end of the connection to a shim. If the shim lives, it is
// connected again. If it is dead, the whole pod is killed: nobody reads the output of
// its containers any more or notes their ends.
func (p *pod) disconnected(l *link) {
	stale := func() bool {
		p.r.mu.Lock()
		defer p.r.mu.Unlock()
		return p.r.closed || p.removing || !slices.Contains(p.shims, l)
	}
	if stale() {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), killTimeout)
	defer cancel()
	if err := p.take(ctx); err != nil {
		p.r.log.Error("a shim was lost while its pod was busy", "pod", p.uid(), "error", err)
		return
	}
	defer p.release()
	if stale() {
		return
	}
	if conn, err := dialShim(ctx, l.dir); err == nil {
		if _, err := p.connect(context.WithoutCancel(ctx), conn, l.process, l.dir); err == nil {
			p.r.log.Warn("reconnected to a shim", "pod", p.uid())
			return
		}
	}
	if !p.wasKilled() {
		p.r.log.Error("the shim of a pod died: killing its containers", "pod", p.uid(), "pid", l.process.pid)
	}
	if err := p.bury(ctx); err != nil {
		p.r.log.Error("clean up after a dead shim", "pod", p.uid(), "error", err)
	}
}

// bury kills what is left of a pod whose shim is dead and records its
// containers as exited. The caller holds the pod's turn, or has not yet put the pod
// where others find it.
func (p *pod) bury(ctx context.Context) error {
	err := errors.Join(p.group().Kill(ctx), mounts.Detach(p.dir()))
	ended := p.readExits()
	p.r.mu.Lock()
	defer p.r.mu.Unlock()
	for _, l := range p.shims {
		err = errors.Join(err, ignoreClosed(l.client.Close()))
	}
	p.shims = nil
	p.containers = ended
	p.r.notify()
	return errors.Join(err, p.r.timeCgroup("destroy", p.group().Remove), p.r.discard(ctx, p.r.layerDir(p.uid())))
}

// readExits reads how the latest attempts ended, from the records on disk. Where
// there is no record of the end, the attempt counts as killed, with an unknown reason.
func (p *pod) readExits() map[string]*containerState {
	states := p.readStates()
	for name, s := range states {
		if s.State == shim.Exited {
			continue
		}
		s.State, s.PID, s.ExitCode, s.Signal = shim.Exited, 0, 137, 9
		s.Reason, s.FinishedAt = shim.ReasonUnknown, time.Now()
		if err := shim.WriteRecord(filepath.Join(p.r.attemptDir(p.uid(), name, s.Attempt), shim.ExitName), s.Status); err != nil {
			p.r.log.Error("record an exit", "pod", p.uid(), "error", err)
		}
	}
	return states
}

// readStates reads the state of the latest attempts from the records on disk.
func (p *pod) readStates() map[string]*containerState {
	out := map[string]*containerState{}
	root := filepath.Join(p.dir(), "containers")
	names, err := os.ReadDir(root)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		p.r.log.Error("read records", "pod", p.uid(), "error", err)
	}
	for _, n := range names {
		attempts, err := numbers(filepath.Join(root, n.Name()))
		if err != nil {
			p.r.log.Error("read records", "pod", p.uid(), "error", err)
			continue
		}
		// An attempt without a state record never ran.
		for _, a := range slices.Backward(attempts) {
			dir := p.r.attemptDir(p.uid(), n.Name(), a)
			var s shim.Status
			if shim.ReadRecord(filepath.Join(dir, shim.StateName), &s) != nil {
				continue
			}
			_ = shim.ReadRecord(filepath.Join(dir, shim.ExitName), &s) // without one, it has not ended
			out[n.Name()] = &containerState{Status: s, labels: p.labels(n.Name(), a)}
			break
		}
	}
	return out
}
