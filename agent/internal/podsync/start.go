package podsync

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	goruntime "runtime"
	"syscall"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/agent/image"
	"github.com/shepherd-project/shepherd/agent/internal/podplan"
	"github.com/shepherd-project/shepherd/agent/internal/podspec"
	"github.com/shepherd-project/shepherd/agent/runtime"
	"github.com/shepherd-project/shepherd/agent/runtime/apparmor"
	"github.com/shepherd-project/shepherd/agent/volume"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/imported"
)

// configRetry is how soon a container's configuration is tried again after something was missing.
const configRetry = 5 * time.Second

// start carries out the plan, and returns when to sync again.
func (w *worker) start(ctx context.Context, pod *corev1.Pod, p *podplan.Plan) time.Duration {
	st := w.sandboxStatus(ctx)
	alive := st != nil && st.Alive
	if alive && !st.Leased && isFenced(pod) {
		if !w.fence.killUnleased(ctx, pod) {
			return w.removalRetry.Next()
		}
		return time.Millisecond
	}
	if alive {
		if err := w.cfg.Volumes.CheckRunning(pod); err != nil {
			return w.stopWithoutVolume(ctx, pod, err)
		}
		w.volumes.refresh(ctx, pod)
		w.objects.follow(ctx, pod)
		w.refreshResolvConf(ctx, pod)
	}
	if !alive && len(p.Starts) > 0 {
		if wait := w.allocateDevices(ctx, pod); wait > 0 {
			return wait
		}
	}
	var next time.Duration
	soonest := func(d time.Duration) {
		if d > 0 && (next == 0 || d < next) {
			next = d
		}
	}
	soonest(w.data.Check(ctx, pod))
	for _, s := range p.Starts {
		if ctx.Err() != nil {
			return time.Millisecond
		}
		c := w.container(s.Container.Name)
		if wait := time.Until(s.At); wait > 0 {
			w.backOff(pod, s.Container.Name, c, wait)
			soonest(wait)
			continue
		}
		img := w.images.ensure(pod, s.Container, c)
		if img == nil {
			soonest(c.pullWait())
			continue
		}
		if !alive {
			if wait, done := w.volumes.pullImages(pod); !done {
				soonest(wait)
				return next
			}
			if wait := w.createSandbox(ctx, pod); wait > 0 {
				return wait
			}
			w.allocation = deviceAllocation{}
			w.warnOfMissingResources(pod)
			return time.Millisecond // everything is planned again for the new sandbox
		}
		soonest(w.startContainer(ctx, pod, s, c, img))
		if c.starting() {
			break // the next ones wait for its hook
		}
	}
	return next
}

// stopWithoutVolume removes the pod's sandbox, and returns when to sync again. The next sandbox waits for the volume.
func (w *worker) stopWithoutVolume(ctx context.Context, pod *corev1.Pod, cause error) time.Duration {
	w.cfg.Events.Pod(pod, "", corev1.EventTypeWarning, "VolumeLost", "Stopping the pod: %v", cause)
	w.stopContainers(ctx, pod, podspec.GracePeriod(pod))
	w.observe(ctx, pod)
	if err := w.cfg.Runtime.StopPod(ctx, w.uid); err != nil {
		w.logger.Warn("cannot stop a pod without its volume, retrying", "pod", pod.Namespace+"/"+pod.Name, "error", err)
		return w.removalRetry.Next()
	}
	return time.Millisecond
}

func (w *worker) backOff(pod *corev1.Pod, name string, c *containerState, wait time.Duration) {
	if c.waiting != "CrashLoopBackOff" {
		w.cfg.Events.Pod(pod, name, corev1.EventTypeWarning, "BackOff", "Back-off restarting failed container %s in pod %s_%s(%s)", name, pod.Name, pod.Namespace, pod.UID)
	}
	c.waiting = "CrashLoopBackOff"
	c.waitMessage = fmt.Sprintf("back-off %v restarting failed container=%s pod=%s_%s(%s)", c.backoff.Delay(), name, pod.Name, pod.Namespace, pod.UID)
}

// cancelPulls cancels the pulls of the pod's containers and volumes.
func (w *worker) cancelPulls() {
	cancelPulls(w.containers)
	cancelPulls(w.volumes.images)
}

// startContainer starts one attempt. It returns when to sync again, zero if the container runs.
func (w *worker) startContainer(ctx context.Context, pod *corev1.Pod, s podplan.Start, c *containerState, img *image.Image) time.Duration {
	name, restart := s.Container.Name, c.state == runtime.Exited
	if restart && !c.oldSandbox {
		w.objects.beforeRestart(ctx, pod)
	}
	cfg, err := w.containerConfig(ctx, pod, s, img)
	if err != nil {
		if ctx.Err() != nil {
			return time.Millisecond
		}
		if errors.Is(err, volume.ErrUnresponsive) {
			w.cfg.Events.PodWarning(pod, "", "FailedMount", wire.CauseVolume, "Failed to mount volumes: %v", err)
			c.waiting, c.waitMessage = "ContainerCreating", err.Error()
			return configRetry
		}
		reason := "CreateContainerConfigError"
		if errors.As(err, new(profileError)) || errors.Is(err, podspec.ErrNoCommand) {
			reason = "CreateContainerError"
		}
		if c.waiting != reason || c.waitMessage != err.Error() {
			w.cfg.Events.Pod(pod, name, corev1.EventTypeWarning, "Failed", "Error: %v", err)
		}
		c.waiting, c.waitMessage = reason, err.Error()
		return configRetry
	}
	w.data.BeforeStart(ctx, pod, s.Container)
	began := time.Now()
	err = w.cfg.Runtime.StartContainer(ctx, w.uid, cfg)
	switch {
	case err == nil:
	case ctx.Err() != nil, errors.Is(err, runtime.ErrPodDead), errors.Is(err, runtime.ErrNotFound):
		return 200 * time.Millisecond
	case errors.Is(err, runtime.ErrExists):
		c.attempt = max(c.attempt, s.Attempt) // that attempt number is taken
		return 10 * time.Millisecond
	default:
		w.startFailed(pod, s, c, img, began, err)
		return time.Millisecond
	}
	c.image = nil // the next attempt resolves the image again
	c.beginAttempt(w.uid, s.Attempt, began)
	c.state, c.imageID = runtime.Running, img.RepoDigest()
	if restart {
		c.backoff.Restarted()
	}
	w.cfg.Events.Pod(pod, name, corev1.EventTypeNormal, "Created", "Created container: %s", name)
	w.cfg.Events.Pod(pod, name, corev1.EventTypeNormal, "Started", "Started container %s", name)
	w.postStart(pod, s.Container, c)
	return 0
}

const reasonStartError = "StartError"

// failedToStart reports whether the container's last attempt has never run.
func (c *containerState) failedToStart() bool {
	return c.reason == reasonStartError || c.reason == imported.ReasonWrongArchitecture
}

// startFailed counts a failed start as an attempt that exited at once, so the same backoff applies.
func (w *worker) startFailed(pod *corev1.Pod, s podplan.Start, c *containerState, img *image.Image, began time.Time, err error) {
	reason := reasonStartError
	if errors.Is(err, syscall.ENOEXEC) && cmp.Or(img.Architecture, goruntime.GOARCH) != goruntime.GOARCH {
		reason = imported.ReasonWrongArchitecture
		err = fmt.Errorf("the image is built for %s, and node %s has an %s CPU: %w", img.Architecture, pod.Spec.NodeName, goruntime.GOARCH, err)
	}
	w.logger.Warn("container not started", "pod", pod.Namespace+"/"+pod.Name, "container", s.Container.Name, "error", err)
	w.cfg.Events.Pod(pod, s.Container.Name, corev1.EventTypeWarning, "Failed", "Error: %v", err)
	c.image = nil
	c.beginAttempt(w.uid, s.Attempt, began)
	w.cfg.SelfTest.Suspect()
	c.markExited(128, 0, reason, err.Error(), time.Now())
	c.backoff.Restarted() // never again at once: it would fail the same way
}

func (w *worker) containerConfig(ctx context.Context, pod *corev1.Pod, s podplan.Start, img *image.Image) (runtime.ContainerConfig, error) {
	services, err := w.cfg.Services.Variables(ctx, pod.Namespace, pod.Spec.EnableServiceLinks == nil || *pod.Spec.EnableServiceLinks)
	if err != nil {
		return runtime.ContainerConfig{}, err
	}
	source := podspec.EnvSource{
		Objects: w.cfg.Client.Objects(), Files: w.cfg.Volumes, Services: services,
		IPs: w.ips(pod), Allocatable: w.cfg.Machine.Allocatable(),
	}
	env, err := source.Build(ctx, pod, s.Container)
	if err != nil {
		return runtime.ContainerConfig{}, err
	}
	mounts, err := w.volumes.mounts(ctx, pod, s.Container, env.Resolve)
	if err != nil {
		return runtime.ContainerConfig{}, err
	}
	devices, err := w.cfg.Volumes.Devices(pod, s.Container)
	if err != nil {
		return runtime.ContainerConfig{}, err
	}
	plugged, err := w.cfg.Devices.Prepare(ctx, pod, s.Container)
	if err == nil {
		err = env.AddDefaults(plugged.Env)
	}
	if err != nil {
		return runtime.ContainerConfig{}, err
	}
	for _, warning := range plugged.Warnings {
		w.cfg.Events.Pod(pod, s.Container.Name, corev1.EventTypeWarning, "DevicePluginResponse", "%s", warning)
	}
	if names := podspec.UnknownCapabilities(s.Container); len(names) > 0 {
		w.cfg.Events.Pod(pod, s.Container.Name, corev1.EventTypeWarning, "UnknownCapability",
			"Linux has no capabilities %q, so they are neither added nor dropped: correct securityContext.capabilities", names)
	}
	spec := podspec.Container{
		Pod: pod, Spec: s.Container, Image: img, Attempt: s.Attempt, Env: env, Mounts: mounts, Devices: devices,
		NodeMemory: w.cfg.Machine.Memory, OldSandbox: w.hasOldSandbox(),
	}
	cfg, err := spec.Config()
	if err == nil {
		err = plugged.Apply(&cfg)
	}
	if err == nil {
		err = w.loadProfiles(ctx, pod, s.Container, &cfg)
	}
	return cfg, err
}

// profileError is why the node cannot provide a container's seccomp or AppArmor profile. The
// container waits until it can.
type profileError struct{ error }

// awaitsProfile reports whether a container waits for an AppArmor profile that does not tie it to nodes
// with AppArmor. On such a node it does: the failure may pass, and it would stay unconfined for good.
func awaitsProfile(sandbox *runtime.PodStatus, failure error) bool {
	return !errors.Is(failure, apparmor.ErrUnavailable) && (sandbox == nil || sandbox.Labels[labelProfiles] == profilesEnforced)
}

// loadProfiles completes a container's configuration with the profiles that the node provides.
func (w *worker) loadProfiles(ctx context.Context, pod *corev1.Pod, c *corev1.Container, out *runtime.ContainerConfig) error {
	lacks := func(err error, required bool) error {
		if err == nil {
			return nil
		}
		if ctx.Err() != nil {
			return profileError{err}
		}
		if required && !w.ranUnderOldAgent(ctx, pod, c) {
			return profileError{err}
		}
		w.cfg.Events.Pod(pod, c.Name, corev1.EventTypeWarning, "ProfileNotApplied", "Container %s starts without its profile: %v", c.Name, err)
		return nil
	}
	if err := lacks(podspec.LoadSeccomp(w.cfg.KubeletDir, pod, c, out), true); err != nil {
		return err
	}
	name, required := podspec.AppArmorProfile(pod, c)
	if w.cfg.DefaultAppArmor && !out.Privileged && !podspec.NamesAppArmorProfile(pod, c) {
		// The pod has asked for nothing, so a host that cannot load the profile must not stop it.
		if err := apparmor.Ensure(ctx, apparmor.Default); err == nil {
			out.AppArmorProfile = apparmor.Default
		} else if !errors.Is(err, apparmor.ErrUnavailable) {
			return lacks(fmt.Errorf("cannot apply AppArmor profile %q: %w", apparmor.Default, err), false)
		}
		return nil
	}
	privilegedByDefault := name == apparmor.Default && out.Privileged
	unconfined := name == "" || privilegedByDefault
	if !required && unconfined {
		return nil
	}
	if err := apparmor.Ensure(ctx, name); err != nil {
		return lacks(fmt.Errorf("cannot apply AppArmor profile %q: %w", name, err), required || awaitsProfile(w.sandboxStatus(ctx), err))
	}
	out.AppArmorProfile = name
	return nil
}
