package agent

import (
	"context"
	"errors"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/agent/image"
	"github.com/shepherd-project/shepherd/agent/runtime"
)

const (
	// configRetry is how soon something that is missing is looked for again.
	configRetry = 5 * time.Second
	// volumeRefresh is how often files made from objects are brought up to date.
	volumeRefresh = time.Minute
)

// start does what the plan asks for and returns when to look again.
func (w *podWorker) start(ctx context.Context, pod *corev1.Pod, p *podPlan) time.Duration {
	st := w.status(ctx)
	alive := st != nil && st.Alive
	if alive && !st.Leased && isFenced(pod) {
		return w.endUnfenced(ctx, pod)
	}
	if alive {
		w.refreshVolumes(ctx, pod)
		w.refreshNames(ctx, pod)
	}
	var next time.Duration
	soonest := func(d time.Duration) {
		if d > 0 && (next == 0 || d < next) {
			next = d
		}
	}
	for _, s := range p.starts {
		if ctx.Err() != nil {
			return time.Millisecond
		}
		c := w.container(s.container.Name)
		if wait := time.Until(s.at); wait > 0 {
			w.backOff(pod, s.container.Name, c, wait)
			soonest(wait)
			continue
		}
		img := w.image(pod, s.container, c)
		if img == nil {
			soonest(c.pullWait())
			continue
		}
		if !alive {
			if wait, done := w.pullVolumeImages(pod); !done {
				soonest(wait)
				return next
			}
			if wait := w.createSandbox(ctx, pod); wait > 0 {
				return wait
			}
			return time.Millisecond // everything is planned anew for the new sandbox
		}
		soonest(w.startContainer(ctx, pod, s, c, img))
		if c.starting() {
			break // the next ones wait for its hook
		}
	}
	return next
}

func (w *podWorker) backOff(pod *corev1.Pod, name string, c *containerState, wait time.Duration) {
	if c.waiting != "CrashLoopBackOff" {
		w.m.events.event(pod, name, corev1.EventTypeWarning, "BackOff", "Back-off restarting failed container %s in pod %s_%s(%s)", name, pod.Name, pod.Namespace, pod.UID)
	}
	c.waiting = "CrashLoopBackOff"
	c.waitMessage = fmt.Sprintf("back-off %v restarting failed container=%s pod=%s_%s(%s)", c.backoff.delay(), name, pod.Name, pod.Namespace, pod.UID)
}

// image returns the container's image once it is here. Until then it says why
// not and takes care that it comes.
func (w *podWorker) image(pod *corev1.Pod, spec *corev1.Container, c *containerState) *image.Image {
	if c.image != nil {
		return c.image
	}
	if c.pull == nil && !w.beginPull(pod, spec, c) {
		return c.image
	}
	select {
	case <-c.pull.done:
	default:
		return nil
	}
	t := c.pull
	c.pull = nil
	if t.keys != nil {
		w.m.events.event(pod, spec.Name, corev1.EventTypeWarning, "FailedToRetrieveImagePullSecret", "Pulling without some credentials: %v", t.keys)
	}
	if t.err != nil {
		c.pullAt = t.again
		w.pullFailed(pod, spec, c, t.err)
		return nil
	}
	c.image = t.image
	text := fmt.Sprintf("Successfully pulled image %q in %v", spec.Image, time.Since(t.began).Round(time.Millisecond))
	if n := c.image.Devices; n > 0 {
		text += fmt.Sprintf("; %d device nodes skipped", n)
	}
	w.m.events.event(pod, spec.Name, corev1.EventTypeNormal, "Pulled", "%s", text)
	return c.image
}

// pullWait is when to look again for an image that is not here.
func (c *containerState) pullWait() time.Duration {
	wait := time.Until(c.pullAt)
	if c.waiting == "ErrImagePull" {
		wait /= 2 // to say that it waits
	}
	return wait
}

// beginPull starts to get the image and reports whether it had to.
func (w *podWorker) beginPull(pod *corev1.Pod, spec *corev1.Container, c *containerState) bool {
	policy := pullPolicy(spec)
	if policy != image.PullAlways {
		img, err := w.m.images.LookupFor(pod.Namespace, spec.Image)
		if err == nil {
			c.image = img
			w.m.events.event(pod, spec.Name, corev1.EventTypeNormal, "Pulled", "Container image %q already present on machine", spec.Image)
			return false
		}
		if errors.Is(err, image.ErrInvalidReference) {
			if c.waiting != "InvalidImageName" {
				w.pullFailed(pod, spec, c, err)
			}
			return false
		}
	}
	if time.Now().Before(c.pullAt) {
		if c.waiting == "ErrImagePull" {
			c.waiting, c.waitMessage = "ImagePullBackOff", fmt.Sprintf("Back-off pulling image %q: %s", spec.Image, c.waitMessage)
		}
		return false
	}
	if policy != image.PullNever {
		w.m.events.event(pod, spec.Name, corev1.EventTypeNormal, "Pulling", "Pulling image %q", spec.Image)
	}
	r := pullRequest{namespace: pod.Namespace, ref: spec.Image, policy: policy, secrets: pullSecrets(pod)}
	r.progress = func(received, total int64) {
		w.m.events.event(pod, spec.Name, corev1.EventTypeNormal, "Pulling", "Pulling image %q: %.1f of %.1f MB (%d%%)",
			spec.Image, float64(received)/1e6, float64(total)/1e6, 100*received/total)
	}
	c.pull = w.m.puller.start(r, func() { kick(w.wake) })
	return true
}

// dropPulls gives up what the pod's containers and volumes do not need any more.
func (w *podWorker) dropPulls() {
	for _, states := range []map[string]*containerState{w.containers, w.volumeImages} {
		for _, c := range states {
			if c.pull != nil {
				c.pull.drop()
				c.pull = nil
			}
		}
	}
}

func (w *podWorker) pullFailed(pod *corev1.Pod, spec *corev1.Container, c *containerState, err error) {
	switch {
	case errors.Is(err, image.ErrInvalidReference):
		c.waiting, c.waitMessage = "InvalidImageName", err.Error()
	case pullPolicy(spec) == image.PullNever:
		c.waiting, c.waitMessage = "ErrImageNeverPull", fmt.Sprintf("Container image %q is not present with pull policy of Never", spec.Image)
		if errors.Is(err, image.ErrNotYours) {
			c.waitMessage = err.Error()
		}
	default:
		c.waitMessage = err.Error()
		if c.waiting == "ImagePullBackOff" { // and stays so until the image is here
			c.waitMessage = fmt.Sprintf("Back-off pulling image %q: %v", spec.Image, err)
		} else {
			c.waiting = "ErrImagePull"
		}
		w.m.events.event(pod, spec.Name, corev1.EventTypeWarning, "Failed", "Failed to pull image %q: %v", spec.Image, err)
		w.m.events.event(pod, spec.Name, corev1.EventTypeWarning, "Failed", "Error: ErrImagePull")
		w.m.events.event(pod, spec.Name, corev1.EventTypeNormal, "BackOff", "Back-off pulling image %q", spec.Image)
		return
	}
	w.m.events.event(pod, spec.Name, corev1.EventTypeWarning, c.waiting, "%s", c.waitMessage)
}

func pullPolicy(spec *corev1.Container) image.PullPolicy {
	switch spec.ImagePullPolicy {
	case corev1.PullAlways:
		return image.PullAlways
	case corev1.PullNever:
		return image.PullNever
	}
	return image.PullIfNotPresent
}

// startContainer starts one attempt. It returns when to look again, zero when
// the container runs.
func (w *podWorker) startContainer(ctx context.Context, pod *corev1.Pod, s start, c *containerState, img *image.Image) time.Duration {
	name := s.container.Name
	cfg, err := w.containerConfig(ctx, pod, s, img)
	if err != nil {
		if ctx.Err() != nil {
			return time.Millisecond
		}
		reason := "CreateContainerConfigError"
		if errors.As(err, new(profileError)) {
			reason = "CreateContainerError"
		}
		if c.waiting != reason || c.waitMessage != err.Error() {
			w.m.events.event(pod, name, corev1.EventTypeWarning, "Failed", "Error: %v", err)
		}
		c.waiting, c.waitMessage = reason, err.Error()
		return configRetry
	}
	began := time.Now()
	restart := c.state == runtime.Exited
	err = w.m.runtime.StartContainer(ctx, w.uid, cfg)
	switch {
	case err == nil:
	case ctx.Err() != nil, errors.Is(err, runtime.ErrPodDead), errors.Is(err, runtime.ErrNotFound):
		return 200 * time.Millisecond
	case errors.Is(err, runtime.ErrExists):
		c.attempt = max(c.attempt, s.attempt) // used before: the next number then
		return 10 * time.Millisecond
	default:
		w.startFailed(pod, s, c, began, err)
		return time.Millisecond
	}
	c.image = nil // the next attempt looks anew
	c.next(w.uid, s.attempt, began)
	c.state, c.imageID = runtime.Running, img.RepoDigest()
	if restart {
		c.backoff.restarted()
	}
	w.m.events.event(pod, name, corev1.EventTypeNormal, "Created", "Created container: %s", name)
	w.m.events.event(pod, name, corev1.EventTypeNormal, "Started", "Started container %s", name)
	w.postStart(pod, s.container, c)
	return 0
}

const reasonStartError = "StartError"

// startFailed counts a start that came to nothing as an attempt that ended at
// once: the same back-off applies.
func (w *podWorker) startFailed(pod *corev1.Pod, s start, c *containerState, began time.Time, err error) {
	w.m.logger.Warn("container not started", "pod", pod.Namespace+"/"+pod.Name, "container", s.container.Name, "error", err)
	w.m.events.event(pod, s.container.Name, corev1.EventTypeWarning, "Failed", "Error: %v", err)
	c.image = nil
	c.next(w.uid, s.attempt, began)
	w.m.starts.suspect()
	c.end(128, 0, reasonStartError, err.Error(), time.Now())
	c.backoff.restarted() // never again at once: it would fail the same way
}

func (w *podWorker) containerConfig(ctx context.Context, pod *corev1.Pod, s start, img *image.Image) (runtime.ContainerConfig, error) {
	services, err := w.m.services.variables(ctx, pod.Namespace, pod.Spec.EnableServiceLinks == nil || *pod.Spec.EnableServiceLinks)
	if err != nil {
		return runtime.ContainerConfig{}, err
	}
	source := envSource{objects: w.m.objects, services: services, podIP: w.podIP(pod), hostIP: w.m.machine.address().String(), allocatable: w.m.machine.allocatable()}
	env, err := source.build(ctx, pod, s.container)
	if err != nil {
		return runtime.ContainerConfig{}, err
	}
	mounts, err := w.mounts(ctx, pod, s.container, env.resolve)
	if err != nil {
		return runtime.ContainerConfig{}, err
	}
	devices, err := w.m.volumes.Devices(pod, s.container)
	if err != nil {
		return runtime.ContainerConfig{}, err
	}
	spec := containerSpec{
		pod: pod, container: s.container, image: img, attempt: s.attempt, env: env, mounts: mounts, devices: devices,
		memory: w.m.machine.memory,
	}
	cfg, err := spec.config()
	if err == nil {
		err = w.loadProfiles(ctx, pod, s.container, &cfg)
	}
	return cfg, err
}
