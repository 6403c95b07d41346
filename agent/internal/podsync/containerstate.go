package podsync

import (
	"context"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/agent/image"
	"github.com/shepherd-project/shepherd/agent/image/imagepull"
	"github.com/shepherd-project/shepherd/agent/internal/eviction"
	"github.com/shepherd-project/shepherd/agent/internal/podplan"
	"github.com/shepherd-project/shepherd/agent/internal/podspec"
	"github.com/shepherd-project/shepherd/agent/internal/podstatus"
	"github.com/shepherd-project/shepherd/agent/internal/probe"
	"github.com/shepherd-project/shepherd/agent/runtime"
	"github.com/shepherd-project/shepherd/agent/runtime/shim"
)

// containerState is what a worker knows of one container: its latest attempt,
// the end of the one before, and what keeps the next from starting.
type containerState struct {
	name       string
	attempt    int                    // -1 = none yet
	id         string                 // of that attempt, as the status shows it
	state      runtime.ContainerState // "" = this container has not run in this sandbox
	exit       int
	signal     int
	reason     string
	message    string
	oldSandbox bool // state is from a sandbox that is gone
	startedAt  time.Time
	upSince    time.Time // startedAt on the monotonic clock; zero unless it was seen running
	finishedAt time.Time
	downSince  time.Time // finishedAt on the monotonic clock
	last       *corev1.ContainerStateTerminated
	user       *corev1.ContainerUser
	imageID    string
	imageRef   string // as the pod named it when the attempt began; "" if not known

	backoff     podplan.Backoff
	waiting     string
	waitMessage string

	image  *image.Image // for the next start
	pull   *imagepull.Pull
	pullAt time.Time

	probes       *probe.Runner
	probeAttempt int
	adopted      probe.State // what the pod's status says of an adopted attempt
	draining     bool        // it stops with its pod, and only its readiness probe runs
	postStart    *hookRun
	preStop      *hookRun
	killing      bool // being stopped
	replace      bool // to be run again whatever its restart policy says
	respecified  bool // it is stopped for a new size or image, so its exit code says nothing
	superseded   bool // see restartall.go
}

func newContainerState(name string) *containerState {
	return &containerState{name: name, attempt: -1, probeAttempt: -1}
}

func (w *worker) container(name string) *containerState {
	c := w.containers[name]
	if c == nil {
		c = newContainerState(name)
		w.containers[name] = c
	}
	return c
}

func (w *worker) isRunning(container string) bool {
	return w.container(container).state == runtime.Running
}

// view returns the input of planning.
func (c *containerState) view() podplan.Container {
	v := podplan.Container{Attempt: c.attempt, State: c.state, ExitCode: c.exit, Finished: c.finishedAt, OldSandbox: c.oldSandbox}
	v.RestartAt = c.downSince.Add(c.backoff.Delay())
	v.Starting, v.Replace = c.starting(), c.replace
	v.Superseded = c.superseded
	v.Started = c.state == runtime.Running && !v.Starting && c.probes != nil && c.probes.State().Started
	return v
}

// starting reports whether the container runs, but its postStart hook has not succeeded.
func (c *containerState) starting() bool {
	return c.state == runtime.Running && (c.postStart.pending() || c.postStart.failed())
}

func (w *worker) views() map[string]podplan.Container {
	out := map[string]podplan.Container{}
	for name, c := range w.containers {
		out[name] = c.view()
	}
	return out
}

func (c *containerState) report() podstatus.Container {
	r := podstatus.Container{
		View: c.view(), StartedAt: c.startedAt, Signal: c.signal, Reason: c.reason, Message: c.message,
		Waiting: c.waiting, WaitMessage: c.waitMessage, Last: c.last, Image: c.imageRef, ImageID: c.imageID, User: c.user, ContainerID: c.id,
	}
	if c.superseded && r.Waiting == "" {
		r.Waiting = "RestartingAllContainers"
	}
	r.Ready = c.state == runtime.Running && c.probes != nil && c.probes.State().Ready && (!c.killing || c.draining)
	return r
}

// outdated says that the container runs another image than the pod names now.
func (c *containerState) outdated(spec *corev1.Container) bool {
	return c.state == runtime.Running && c.imageRef != "" && c.imageRef != spec.Image
}

// markExited records the exit of the latest attempt.
func (c *containerState) markExited(exit, signal int, reason, message string, at time.Time) {
	c.state, c.exit, c.signal, c.reason, c.message, c.finishedAt = runtime.Exited, exit, signal, reason, message, at
	c.downSince = ago(time.Since(at))
	c.killing = false
	c.stopHooks()
	c.backoff.Exited(at.Sub(c.startedAt))
}

// ago returns the monotonic time of an event with that age, so that a step of the wall clock moves no wait that counts
// from it. A negative age means now: a machine without an RTC boots with all its stored dates in the future.
func ago(age time.Duration) time.Time { return time.Now().Add(-max(age, 0)) }

// beginAttempt records the start of a new attempt.
func (c *containerState) beginAttempt(uid string, attempt int, began time.Time) {
	if c.state == runtime.Exited {
		r := podstatus.Container{View: c.view(), StartedAt: c.startedAt, Signal: c.signal, Reason: c.reason, Message: c.message, ContainerID: c.id}
		c.last = r.Terminated()
	}
	c.attempt, c.id, c.startedAt, c.oldSandbox = attempt, podspec.ContainerID(uid, c.name, attempt), began, false
	c.postStart, c.preStop, c.killing, c.replace = nil, nil, false, false
	c.adopted, c.draining = probe.State{}, false
	c.superseded, c.respecified = false, false
	c.upSince = time.Time{}
	c.exit, c.signal, c.reason, c.message, c.finishedAt = 0, 0, "", "", time.Time{}
	c.waiting, c.waitMessage = "", ""
}

// observe updates the containers' states from the runtime.
func (w *worker) observe(ctx context.Context, pod *corev1.Pod) {
	st := w.sandboxStatus(ctx)
	first := !w.seeded
	if first {
		w.seed(pod, st != nil && st.Alive)
		for _, name := range w.resizer.seed(pod, st != nil && st.Alive) {
			w.container(name).replace = true
		}
		w.seedOldSandbox(pod, st)
		w.seeded = true
	}
	listed := map[string]bool{}
	if st != nil {
		for i := range st.Containers {
			listed[st.Containers[i].Name] = true
			w.observeContainer(pod, &st.Containers[i])
		}
	}
	for name, c := range w.containers {
		alive := st != nil && st.Alive && listed[name]
		if c.state == runtime.Running && !alive {
			c.markExited(137, 9, "ContainerStatusUnknown", "The container could not be located when the pod was inspected", time.Now())
		}
	}
	if first {
		w.seedRestartAll(pod)
	}
}

func (w *worker) observeContainer(pod *corev1.Pod, rc *runtime.ContainerStatus) {
	c := w.container(rc.Name)
	if rc.Attempt < c.attempt {
		return
	}
	if rc.Attempt > c.attempt {
		c.beginAttempt(w.uid, rc.Attempt, rc.StartedAt)
	}
	if id := rc.Labels[podspec.LabelImageID]; id != "" {
		c.imageID = id
	}
	if rc.User != nil {
		c.user = containerUser(rc.User)
	}
	c.imageRef = rc.Labels[podspec.LabelImage]
	switch rc.State {
	case runtime.Running:
		c.state, c.startedAt = runtime.Running, rc.StartedAt
		if c.upSince.IsZero() {
			c.upSince = ago(time.Since(rc.StartedAt))
		}
		c.oldSandbox = false
		c.waiting, c.waitMessage = "", ""
	case runtime.Exited:
		if c.state == runtime.Exited && c.finishedAt.Equal(rc.FinishedAt) {
			return
		}
		w.hintAtSeccomp(pod, rc)
		c.startedAt = rc.StartedAt
		c.markExited(rc.ExitCode, rc.Signal, rc.Reason, w.terminationMessage(pod, rc), rc.FinishedAt)
	}
}

// seed restores what an earlier agent knew from the pod's status. A container that is running
// there, but absent here, was lost in a reboot.
func (w *worker) seed(pod *corev1.Pod, alive bool) {
	w.seedStartTime(pod)
	w.seedFailure(pod)
	for _, list := range [][]corev1.ContainerStatus{pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses, pod.Status.EphemeralContainerStatuses} {
		for i := range list {
			w.seedContainer(&list[i], alive)
		}
	}
}

// seedFailure continues with a pod that has failed, but still waits for its unsent data. Its containers may have
// exited with 0 on their stop signal.
func (w *worker) seedFailure(pod *corev1.Pod) {
	switch pod.Status.Reason {
	case reasonDeadline, eviction.Reason, podstatus.ShutdownReason:
		w.failReason, w.failMessage = pod.Status.Reason, pod.Status.Message
	}
}

// seedStartTime uses the cluster time, because the machine's clock may differ between two agents of one pod.
func (w *worker) seedStartTime(pod *corev1.Pod) {
	now := w.cfg.Client.Clock().Timestamp()
	w.startTime = now
	if pod.Status.StartTime != nil {
		w.startTime = pod.Status.StartTime.Time
	}
	// Earlier releases took the start time from the machine's clock, so it can precede the pod's creation.
	age := min(now.Sub(w.startTime), now.Sub(pod.CreationTimestamp.Time))
	w.activeSince = ago(age)
}

// seedOldSandbox marks the app containers that an earlier agent had yet to start in a new sandbox.
func (w *worker) seedOldSandbox(pod *corev1.Pod, sandbox *runtime.PodStatus) {
	if sandbox == nil || !sandbox.Alive {
		return
	}
	for i := range pod.Spec.Containers {
		c := w.container(pod.Spec.Containers[i].Name)
		listed := slices.ContainsFunc(sandbox.Containers, func(s runtime.ContainerStatus) bool {
			return s.Name == c.name
		})
		// The runtime does not list a failed start either.
		c.oldSandbox = c.state == runtime.Exited && !listed && !c.failedToStart()
	}
}

func (w *worker) seedContainer(s *corev1.ContainerStatus, alive bool) {
	c := w.container(s.Name)
	c.imageID, c.user = s.ImageID, s.User
	ran := s.State.Running != nil || s.State.Terminated != nil || s.LastTerminationState.Terminated != nil || s.RestartCount > 0
	if !ran {
		return
	}
	c.attempt, c.id = int(s.RestartCount), s.ContainerID // an earlier version's ID may have another format
	if c.id == "" {
		c.id = podspec.ContainerID(w.uid, c.name, c.attempt)
	}
	c.last = s.LastTerminationState.Terminated
	ended := s.State.Terminated
	if s.State.Waiting != nil && c.last != nil { // between two attempts
		ended, c.last = c.last, nil
	}
	switch {
	case ended != nil:
		c.startedAt = ended.StartedAt.Time
		c.markExited(int(ended.ExitCode), int(ended.Signal), ended.Reason, ended.Message, ended.FinishedAt.Time)
	case s.State.Running != nil && !alive:
		c.startedAt = s.State.Running.StartedAt.Time
		c.markExited(137, 9, "ContainerStatusUnknown", "The machine was restarted or lost its pods", time.Now())
	case s.State.Running != nil:
		c.state, c.startedAt = runtime.Running, s.State.Running.StartedAt.Time
		c.adopted = probe.State{Started: s.Started != nil && *s.Started, Ready: s.Ready}
	}
}

func (c *containerState) stopHooks() {
	c.postStart.stop()
	c.preStop.stop()
}

func containerUser(u *shim.User) *corev1.ContainerUser {
	linux := &corev1.LinuxContainerUser{UID: int64(u.UID), GID: int64(u.GID)}
	for _, g := range u.Groups {
		linux.SupplementalGroups = append(linux.SupplementalGroups, int64(g))
	}
	return &corev1.ContainerUser{Linux: linux}
}
