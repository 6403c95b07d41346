package podsync

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/agent/internal/podspec"
	"github.com/shepherd-project/shepherd/agent/upstream/apiclient"
	"github.com/shepherd-project/shepherd/agent/volume"
	"github.com/shepherd-project/shepherd/api/wire"
)

// volumeSyncer sets up, refreshes and removes the volumes of one pod. Except for changed, it belongs
// to the worker's goroutine.
type volumeSyncer struct {
	*podHandle
	rounds  *apiclient.RefreshRounds
	changed atomic.Bool // a CSI operation has ended since the last attempt at a sandbox

	refreshedAt time.Time                  // of the last periodic refresh
	readAt      time.Time                  // when the last setup of any kind ended
	rendered    *corev1.Pod                // as downward API volumes show it
	missing     string                     // the objects that were missing at the last periodic refresh
	removed     bool                       // the pod has finished, and its volumes are gone
	images      map[string]*containerState // image pulls for the next sandbox, by volume
}

func newVolumeSyncer(h *podHandle, rounds *apiclient.RefreshRounds) *volumeSyncer {
	return &volumeSyncer{podHandle: h, rounds: rounds, images: map[string]*containerState{}}
}

// create sets up the volumes for a new sandbox. As in Kubernetes, a volume that no container mounts
// does not keep the pod from starting.
func (v *volumeSyncer) create(ctx context.Context, pod *corev1.Pod) error {
	v.refreshedAt = time.Now()
	err := v.setup(ctx, pod, false)
	if err == nil {
		return nil
	}
	needed := *pod
	needed.Spec.Volumes = neededVolumes(pod)
	if len(needed.Spec.Volumes) == len(pod.Spec.Volumes) {
		return volumeError{err}
	}
	if err := v.setup(ctx, &needed, false); err != nil {
		return volumeError{err}
	}
	v.cfg.Events.PodWarning(pod, "", "FailedMount", cmp.Or(wire.CauseOf(err), wire.CauseVolume), "Failed to set up volumes: %v", err)
	return nil
}

// neededVolumes leaves out the host paths, and the volumes made from objects, that no container mounts.
func neededVolumes(pod *corev1.Pod) []corev1.Volume {
	mounted := map[string]bool{}
	for _, c := range podspec.AllContainers(pod) {
		for _, m := range c.VolumeMounts {
			mounted[m.Name] = true
		}
	}
	return slices.DeleteFunc(slices.Clone(pod.Spec.Volumes), func(v corev1.Volume) bool {
		optional := v.HostPath != nil || v.ConfigMap != nil || v.Secret != nil || v.DownwardAPI != nil || v.Projected != nil
		return optional && !mounted[v.Name]
	})
}

// invalidate makes the next refresh set the volumes up again.
func (v *volumeSyncer) invalidate() { v.rendered = nil }

// removeFinished removes the volumes of a finished pod, once.
func (v *volumeSyncer) removeFinished(ctx context.Context, pod *corev1.Pod) {
	if v.removed {
		return
	}
	if err := v.cfg.Volumes.Remove(ctx, v.uid); err != nil {
		v.logger.Warn("cannot remove the volumes of a finished pod, retrying", "pod", pod.Namespace+"/"+pod.Name, "error", err)
		return
	}
	v.removed = true
}

// volumeError is why a new pod has no volumes.
type volumeError struct{ error }

func (e volumeError) Unwrap() error { return e.error }

// setup creates or updates the pod's volumes. deleted means that missing objects will not come back.
func (v *volumeSyncer) setup(ctx context.Context, pod *corev1.Pod, deleted bool) error {
	st := v.sandboxStatus(ctx)
	info := volume.Info{
		Deleted: deleted, Running: st != nil && st.Alive, Lease: fenceLease(pod), Node: v.cfg.Node,
		PodIP: podspec.Primary(v.ips(pod).Pod), HostIP: v.cfg.Machine.IP().String(),
		Resource: func(pod *corev1.Pod, container string, ref *corev1.ResourceFieldSelector) (string, error) {
			return podspec.ResourceField(pod, container, ref, v.cfg.Machine.Allocatable())
		},
		Field: func(pod *corev1.Pod, path string) (string, error) {
			return podspec.PodField(pod, path, v.ips(pod))
		},
		Notice: func(reason, message string) {
			v.cfg.Events.Pod(pod, "", corev1.EventTypeNormal, reason, "%s", message)
		},
	}
	v.rendered = pod
	defer func() { v.readAt = time.Now() }()
	return v.cfg.Volumes.Setup(ctx, pod, info)
}

// refresh updates the volumes of a running pod, periodically and when its labels or annotations
// change. While no server responds, the files stay.
//
// The files of a deleted object are removed only at the second refresh. An object that is replaced
// is absent for a moment, and a program that reloads its certificates just then must find them.
func (v *volumeSyncer) refresh(ctx context.Context, pod *corev1.Pod) {
	same := v.rendered != nil && maps.Equal(v.rendered.Labels, pod.Labels) && maps.Equal(v.rendered.Annotations, pod.Annotations)
	due := v.rounds.Due(v.refreshedAt) && (v.missing == "" || time.Since(v.refreshedAt) >= apiclient.RefreshInterval/2)
	if same && !due { // a pod without volumes has a directory too
		return
	}
	if due {
		v.refreshedAt = time.Now() // even if it fails
		ctx = v.rounds.Share(ctx, v.readAt)
	}
	err := v.setup(ctx, pod, v.missing != "" && due)
	if ctx.Err() != nil {
		return
	}
	missing := ""
	if errors.Is(err, volume.ErrMissing) {
		missing = err.Error()
	}
	if err != nil && (missing == "" || missing != v.missing) {
		v.logger.Warn("cannot update volumes", "pod", pod.Namespace+"/"+pod.Name, "error", err)
	}
	if missing != "" && missing != v.missing {
		v.cfg.Events.PodWarning(pod, "", "FailedMount", cmp.Or(wire.CauseOf(err), wire.CauseVolume), "Failed to update volumes: %v", err)
	}
	if errors.Is(err, volume.ErrUnresponsive) {
		v.cfg.Events.PodWarning(pod, "", "FailedMount", wire.CauseVolume, "Failed to check volumes: %v", err)
	}
	if due {
		v.missing = missing
	}
}

// mounts returns the container's mounts. Bidirectional ones need more of the host than an old sandbox did.
func (v *volumeSyncer) mounts(ctx context.Context, pod *corev1.Pod, c *corev1.Container, expand func(string) (string, error)) ([]volume.Mount, error) {
	for i, m := range c.VolumeMounts {
		if ptr.Deref(m.MountPropagation, "") == corev1.MountPropagationBidirectional && v.ranUnderOldAgent(ctx, pod, c) {
			c = c.DeepCopy()
			c.VolumeMounts[i].MountPropagation = new(corev1.MountPropagationHostToContainer)
			v.cfg.Events.Pod(pod, c.Name, corev1.EventTypeWarning, "PropagationNotApplied",
				"Mount %s is HostToContainer, because an older agent started the pod: replace the pod to make it Bidirectional", m.MountPath)
		}
	}
	return v.cfg.Volumes.Mounts(pod, c, expand)
}
