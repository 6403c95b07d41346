package agent

import (
	"context"
	"errors"
	"maps"
	"syscall"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/agent/internal/csi"
	"github.com/shepherd-project/shepherd/agent/internal/podsize"
	"github.com/shepherd-project/shepherd/agent/network"
	"github.com/shepherd-project/shepherd/agent/runtime"
	"github.com/shepherd-project/shepherd/agent/volume"
)

// createSandbox makes what the pod's containers share. It returns how long to
// wait after a failure, zero for success.
func (w *podWorker) createSandbox(ctx context.Context, pod *corev1.Pod) time.Duration {
	if wait := time.Until(w.sandboxAt); !w.volumeChanged.Swap(false) && wait > 0 {
		return wait
	}
	err := w.tryCreateSandbox(ctx, pod)
	if err == nil {
		w.sandbox.reset()
		return 0
	}
	if ctx.Err() != nil {
		return time.Millisecond
	}
	if errors.Is(err, csi.ErrAttachLimit) { // its controller replaces it on another node
		w.refused = refusal{"VolumeAttachmentLimitExceeded", err.Error()}
		return time.Millisecond
	}
	if errors.Is(err, csi.ErrPending) {
		w.sandboxAt = time.Now().Add(time.Second)
		return time.Second
	}
	if !errors.As(err, new(volumeError)) || errors.As(err, new(syscall.Errno)) { // not for a missing Secret or claim
		w.m.starts.suspect()
	}
	wait := w.sandbox.next()
	if lease := fenceLease(pod); lease > 0 {
		wait = min(wait, lease/3) // see podManager.lostLease
	}
	if errors.Is(err, volume.ErrUnbound) || errors.Is(err, network.ErrNotConfigured) || errors.Is(err, errNoNames) || errors.Is(err, errUnguarded) || errors.Is(err, errPredecessor) {
		wait = time.Second // the node gets its range, and learns of Services, at any moment
	}
	first := w.sandboxAt.IsZero()
	w.sandboxAt = time.Now().Add(wait)
	if first && errors.Is(err, volume.ErrUnbound) {
		return wait // so it is for a moment with every new claim
	}
	w.m.logger.Warn("cannot create pod, retrying", "pod", pod.Namespace+"/"+pod.Name, "error", err)
	if errors.As(err, new(volumeError)) {
		w.m.events.event(pod, "", corev1.EventTypeWarning, "FailedMount", "Failed to set up volumes: %v", err)
	} else {
		w.m.events.event(pod, "", corev1.EventTypeWarning, "FailedCreatePodSandBox", "Failed to create pod sandbox: %v", err)
	}
	return wait
}

// volumeError is why a new pod has no volumes.
type volumeError struct{ error }

func (e volumeError) Unwrap() error { return e.error }

func (w *podWorker) tryCreateSandbox(ctx context.Context, pod *corev1.Pod) error {
	if err := w.outlived(ctx, pod); err != nil {
		return volumeError{err}
	}
	if err := w.m.machine.features.check(pod); err != nil {
		return err
	}
	name, err := kernelHostname(pod, w.m.cfg.DNS.Domain, w.m.machine.hostname)
	if err != nil {
		return err
	}
	cfg := runtime.PodConfig{
		UID: w.uid, Namespace: pod.Namespace, Name: pod.Name, Hostname: name,
		HostNetwork: pod.Spec.HostNetwork, HostIPC: pod.Spec.HostIPC, HostPID: pod.Spec.HostPID,
		HugePages:         podsize.PodHugePages(pod),
		SharePIDNamespace: isTrue(pod.Spec.ShareProcessNamespace), UserNamespace: hasUserNamespace(pod), Labels: map[string]string{labelProfiles: "true"},
		Resources: podResources(pod), Sysctls: podSysctls(pod), StopGrace: max(grace(pod), time.Millisecond),
	}
	if !pod.Spec.HostNetwork {
		path, err := w.addNetwork(ctx, pod)
		if err != nil {
			return err
		}
		cfg.NetNS = path
		if w.m.policies.exist() { // others let the pod in once they have heard of its address
			w.m.reporter.set(w.report(ctx, pod))
		}
	}
	if err := w.m.policies.admit(ctx, pod); err != nil {
		return err
	}
	w.volumesAt = time.Now()
	if err := w.setupVolumes(ctx, pod, false); err != nil {
		return volumeError{err}
	}
	if cfg.Hosts, err = hostsFile(pod, w.m.cfg.DNS.Domain, hostname(pod), w.podIP(pod), machineHosts); err != nil {
		return err
	}
	if cfg.ResolvConf, err = w.resolvConf(pod); err != nil {
		return err
	}
	if cfg.Lease, cfg.LeaseFrom, err = w.lease(ctx, pod); err != nil {
		return err
	}
	if err := w.useVolumeImages(&cfg); err != nil {
		return err
	}
	if err := w.m.volumes.Hold(pod, func() error { return w.m.runtime.CreatePod(ctx, cfg) }); err != nil && !errors.Is(err, runtime.ErrExists) {
		return err
	}
	// In a new sandbox the init containers run again, before the others.
	for i := range pod.Spec.InitContainers {
		w.container(pod.Spec.InitContainers[i].Name).state = ""
	}
	for i := range pod.Spec.Containers {
		w.container(pod.Spec.Containers[i].Name).earlier = true
	}
	return nil
}

// setupVolumes makes the pod's volumes or brings them up to date. deleted says
// that what is missing will not come back.
func (w *podWorker) setupVolumes(ctx context.Context, pod *corev1.Pod, deleted bool) error {
	st := w.status(ctx)
	info := volume.Info{
		Deleted: deleted, Running: st != nil && st.Alive, Lease: fenceLease(pod),
		PodIP: w.podIP(pod), HostIP: w.m.machine.address().String(),
		Resource: func(pod *corev1.Pod, container string, ref *corev1.ResourceFieldSelector) (string, error) {
			return resourceField(pod, container, ref, w.m.machine.allocatable())
		},
		Field: func(pod *corev1.Pod, path string) (string, error) {
			return podField(pod, path, w.podIP(pod), w.m.machine.address().String())
		},
		Notice: func(reason, message string) {
			w.m.events.event(pod, "", corev1.EventTypeNormal, reason, "%s", message)
		},
	}
	w.shown = pod
	defer func() { w.volumesRead = time.Now() }()
	return w.m.volumes.Setup(ctx, pod, info)
}

// refreshVolumes brings the files of a running pod up to date, now and then
// and when its labels or annotations change. With the server away it keeps what
// it has.
//
// What was deleted goes at the second look: an object that is replaced is away
// for a moment, and programs that read their certificates again just then are
// to find them.
func (w *podWorker) refreshVolumes(ctx context.Context, pod *corev1.Pod) {
	same := w.shown != nil && maps.Equal(w.shown.Labels, pod.Labels) && maps.Equal(w.shown.Annotations, pod.Annotations)
	due := w.m.rounds.due(w.volumesAt) && (w.lacking == "" || time.Since(w.volumesAt) >= volumeRefresh/2)
	if len(pod.Spec.Volumes) == 0 || same && !due {
		return
	}
	if due {
		w.volumesAt = time.Now() // whatever comes of it
		ctx = w.m.rounds.share(ctx, w.volumesRead)
	}
	err := w.setupVolumes(ctx, pod, w.lacking != "" && due)
	if ctx.Err() != nil {
		return
	}
	missing := ""
	if errors.Is(err, volume.ErrMissing) {
		missing = err.Error()
	}
	if err != nil && (missing == "" || missing != w.lacking) {
		w.m.logger.Warn("cannot update volumes", "pod", pod.Namespace+"/"+pod.Name, "error", err)
	}
	if missing != "" && missing != w.lacking {
		w.m.events.event(pod, "", corev1.EventTypeWarning, "FailedMount", "Failed to update volumes: %v", err)
	}
	if due {
		w.lacking = missing
	}
}
