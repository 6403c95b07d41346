// Package podstatus computes a pod's status from a pod worker's Report, and writes it to the API.
package podstatus

import (
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/agent/internal/podplan"
	"github.com/shepherd-project/shepherd/agent/internal/podspec"
	"github.com/shepherd-project/shepherd/agent/runtime"
	"github.com/shepherd-project/shepherd/api/wire"
)

// Container is what is known of one container for the pod's status.
type Container struct {
	View        podplan.Container
	StartedAt   time.Time
	Signal      int
	Reason      string // of an exit
	Message     string
	Waiting     string // reason why it does not run
	WaitMessage string
	Last        *corev1.ContainerStateTerminated // of the attempt before
	Image       string
	ImageID     string
	ContainerID string
	User        *corev1.ContainerUser
	Ready       bool
	Devices     []corev1.ResourceStatus // their health
}

// Report is what is known of a pod for its status. Once made it is not changed.
type Report struct {
	Pod         *corev1.Pod // as acted on; its status is ignored
	Containers  map[string]Container
	Plan        podplan.Plan
	Size        Size
	IPs         podspec.IPs
	StartTime   time.Time
	ActiveSince time.Time // StartTime on the monotonic clock
	Now         time.Time
	FailReason  string // set when the pod failed as a whole
	FailMessage string
	Rejected    bool // by node admission
	HasSandbox  bool // the pod's namespaces and network exist
	Terminated  bool // all its containers were stopped for its deletion
	MaySend     bool // its sockets may still have unsent data
	Succeeded   bool // its containers have exited with 0 by themselves, and none will run again

	SandboxLabels map[string]string
	HasData       map[string]bool      // by volume; see package poddata
	DataSince     map[string]time.Time // when each volume's data was found; the report may arrive much later
}

// status computes the pod's status from the one that the server has. It is a
// pure function, keeps what others have written, and the times of what has not
// changed.
func (r *Report) status(old *corev1.PodStatus) corev1.PodStatus {
	out := *old.DeepCopy()
	done := r.Plan.Done || r.Terminated || wire.PhaseFinished(old.Phase)
	out.ContainerStatuses = r.containerStatuses(r.Pod.Spec.Containers, old.ContainerStatuses, false, done)
	out.InitContainerStatuses = r.containerStatuses(r.Pod.Spec.InitContainers, old.InitContainerStatuses, true, done)
	if debuggers := podspec.EphemeralContainers(r.Pod); len(debuggers) > 0 {
		out.EphemeralContainerStatuses = r.containerStatuses(debuggers, old.EphemeralContainerStatuses, false, true)
		for i := range out.EphemeralContainerStatuses {
			out.EphemeralContainerStatuses[i].Started = nil // the kubelet sets that only where a startup probe can be
		}
	}
	out.Phase, out.Reason, out.Message = r.phase(old)
	out.HostIP, out.HostIPs = podspec.Primary(r.IPs.Host), nil
	for _, ip := range r.IPs.Host {
		out.HostIPs = append(out.HostIPs, corev1.HostIP{IP: ip.String()})
	}
	// After a restart of the machine it has none: another pod may have its address by now.
	if len(r.IPs.Pod) > 0 || !wire.PhaseFinished(out.Phase) {
		out.PodIP, out.PodIPs = podspec.Primary(r.IPs.Pod), nil
	}
	for _, ip := range r.IPs.Pod {
		out.PodIPs = append(out.PodIPs, corev1.PodIP{IP: ip.String()})
	}
	if out.QOSClass == "" {
		out.QOSClass = podspec.QOSClass(r.Pod)
	}
	if out.StartTime == nil {
		t := metav1.NewTime(r.StartTime.Truncate(time.Second))
		out.StartTime = &t
	}
	out.ObservedGeneration = max(out.ObservedGeneration, r.Pod.Generation)
	r.conditions(&out)
	r.addDataReports(&out)
	r.addSize(&out)
	r.markDisruption(&out)
	if r.Rejected { // clients would show a container that is being created, not the pod's reason
		out.InitContainerStatuses, out.ContainerStatuses = nil, nil
	}
	return out
}

// Apply returns a shallow copy of the pod with the reported status.
func (r *Report) Apply() *corev1.Pod {
	pod := *r.Pod
	pod.Status = r.status(&pod.Status)
	return &pod
}

// phase follows from the containers. A terminal phase stays. No phase is terminal while a container
// runs, because a finished pod may be replaced at once, nor while the pod may send.
func (r *Report) phase(old *corev1.PodStatus) (corev1.PodPhase, string, string) {
	running := false
	for _, c := range r.Containers {
		running = running || c.View.State == runtime.Running
	}
	switch {
	case wire.PhaseFinished(old.Phase):
		return old.Phase, old.Reason, old.Message
	case running || r.MaySend:
	case r.FailReason != "":
		return corev1.PodFailed, r.FailReason, r.FailMessage
	case r.Plan.Done && r.Plan.Failed:
		return corev1.PodFailed, "", ""
	case r.Plan.Done:
		return corev1.PodSucceeded, "", ""
	}
	phase, failed := corev1.PodRunning, false
	for i := range r.Pod.Spec.Containers {
		c := r.Containers[r.Pod.Spec.Containers[i].Name]
		if c.View.State == "" || c.View.Starting && c.Last == nil {
			phase = corev1.PodPending
		}
		failed = failed || !c.View.Exited() || c.View.ExitCode != 0
	}
	switch {
	case r.MaySend && !running: // the next agent needs the reason
		return phase, r.FailReason, r.FailMessage
	case r.MaySend:
	case r.Terminated && failed:
		return corev1.PodFailed, "", ""
	case r.Terminated:
		return corev1.PodSucceeded, "", ""
	}
	return phase, "", ""
}

func (r *Report) containerStatuses(specs []corev1.Container, old []corev1.ContainerStatus, init, done bool) []corev1.ContainerStatus {
	out := make([]corev1.ContainerStatus, 0, len(specs))
	for i := range specs {
		c := &specs[i]
		at := slices.IndexFunc(old, func(s corev1.ContainerStatus) bool { return s.Name == c.Name })
		var before *corev1.ContainerStatus
		if at >= 0 {
			before = &old[at]
		}
		out = append(out, r.containerStatus(c, before, init, done))
	}
	return out
}

// containerStatus is that of one container; done says that none of the pod's
// will run again.
func (r *Report) containerStatus(c *corev1.Container, before *corev1.ContainerStatus, init, done bool) corev1.ContainerStatus {
	rep := r.Containers[c.Name]
	running := rep.View.State == runtime.Running && !rep.View.Starting
	started := running && rep.View.Started
	s := corev1.ContainerStatus{
		Name: c.Name, Image: c.Image, ImageID: rep.ImageID, ContainerID: rep.ContainerID, User: rep.User,
		RestartCount: int32(max(rep.View.Attempt, 0)),
		Started:      &started,
		// An ordinary init container is ready when it has completed.
		Ready: rep.Ready && started && (!init || wire.IsSidecar(c)),
	}
	s.VolumeMounts, s.AllocatedResourcesStatus = r.mountStatuses(c, before), rep.Devices
	if rep.Image != "" {
		s.Image = rep.Image
	}
	if s.ImageID == "" && before != nil {
		s.ImageID = before.ImageID
	}
	if rep.Last != nil {
		s.LastTerminationState.Terminated = rep.Last
	}
	switch {
	case running:
		s.State.Running = &corev1.ContainerStateRunning{StartedAt: metav1.NewTime(rep.StartedAt.Truncate(time.Second))}
	case rep.View.Exited() && (rep.Waiting == "" || done):
		s.State.Terminated = rep.Terminated()
		s.Ready = init && !wire.IsSidecar(c) && rep.View.ExitCode == 0
	case rep.View.Exited():
		// It waits for a restart, so its exit is the last state.
		s.State.Waiting = &corev1.ContainerStateWaiting{Reason: rep.Waiting, Message: rep.WaitMessage}
		s.LastTerminationState.Terminated = rep.Terminated()
	default:
		w := &corev1.ContainerStateWaiting{Reason: rep.Waiting, Message: rep.WaitMessage}
		if w.Reason == "" {
			w.Reason = "ContainerCreating"
			if !init && len(r.Pod.Spec.InitContainers) > 0 && !r.Plan.Initialized || init && rep.View.Attempt < 0 {
				w.Reason = "PodInitializing"
			}
		}
		s.State.Waiting = w
	}
	s.State.Terminated = r.limitMessage(s.State.Terminated)
	s.LastTerminationState.Terminated = r.limitMessage(s.LastTerminationState.Terminated)
	return s
}

// podMessageBytes limits the termination messages of a pod. Each container gets an equal part, which shrinks when an
// ephemeral container is added.
const podMessageBytes = 12 << 10

// limitMessage returns a copy if the message is too long. end may be nil.
func (r *Report) limitMessage(end *corev1.ContainerStateTerminated) *corev1.ContainerStateTerminated {
	spec := &r.Pod.Spec
	limit := podMessageBytes / max(len(spec.InitContainers)+len(spec.Containers)+len(spec.EphemeralContainers), 1)
	if end == nil || len(end.Message) <= limit {
		return end
	}
	short := *end
	short.Message = end.Message[:limit]
	return &short
}

// Terminated returns the status of the container's exit.
func (c *Container) Terminated() *corev1.ContainerStateTerminated {
	t := &corev1.ContainerStateTerminated{
		ExitCode: int32(c.View.ExitCode), Signal: int32(c.Signal), Reason: c.Reason, Message: c.Message,
		ContainerID: c.ContainerID,
	}
	if !c.StartedAt.IsZero() {
		t.StartedAt = metav1.NewTime(c.StartedAt.Truncate(time.Second))
	}
	if !c.View.Finished.IsZero() {
		t.FinishedAt = metav1.NewTime(c.View.Finished.Truncate(time.Second))
	}
	return t
}

// mountStatuses is the status of a container's mounts, if one of them is of an image or sets recursiveReadOnly.
func (r *Report) mountStatuses(c *corev1.Container, before *corev1.ContainerStatus) (out []corev1.VolumeMountStatus) {
	digest := func(m corev1.VolumeMount) string { return r.SandboxLabels[podspec.LabelVolumeImage+m.Name] }
	if !slices.ContainsFunc(c.VolumeMounts, func(m corev1.VolumeMount) bool { return digest(m) != "" }) {
		if before != nil && before.VolumeMounts != nil {
			return before.VolumeMounts // the sandbox may be gone
		}
		if !slices.ContainsFunc(c.VolumeMounts, func(m corev1.VolumeMount) bool { return m.RecursiveReadOnly != nil }) {
			return nil
		}
	}
	for _, m := range c.VolumeMounts {
		s := corev1.VolumeMountStatus{Name: m.Name, MountPath: m.MountPath, ReadOnly: m.ReadOnly}
		if m.ReadOnly {
			s.RecursiveReadOnly = ptr.To(corev1.RecursiveReadOnlyEnabled)
			if ptr.Deref(m.MountPropagation, corev1.MountPropagationNone) != corev1.MountPropagationNone { // later mounts keep their own flags
				s.RecursiveReadOnly = ptr.To(corev1.RecursiveReadOnlyDisabled)
			}
		}
		if ref := digest(m); ref != "" {
			s.VolumeStatus = &corev1.VolumeStatus{Image: &corev1.ImageVolumeStatus{ImageRef: ref}}
		}
		out = append(out, s)
	}
	return out
}
