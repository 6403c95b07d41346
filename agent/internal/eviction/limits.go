package eviction

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	podresource "k8s.io/component-helpers/resource"

	"github.com/shepherd-project/shepherd/agent/host/tree"
)

const (
	// DiskInterval is how often the storage limits of pods are checked.
	DiskInterval = 10 * time.Second
	// measureTimeout limits one walk of a pod's files. The next walk waits measureCooldown times as
	// long as the last one took.
	measureTimeout, measureCooldown = 20 * time.Second, 20
)

// limitMonitor evicts pods that exceed their own storage limits.
type limitMonitor struct {
	*Manager
	nextMeasure map[string]time.Time // by pod UID
}

// podDisk is a pod's disk usage.
type podDisk struct {
	containers, volumes map[string]tree.Usage
	all                 tree.Usage
	tooDeep             bool // some files are nested too deeply to be measured
}

// check also measures the other pods while the disk is nearly full, because files that are nested too deeply could
// fill it unseen.
func (l *limitMonitor) check(ctx context.Context) {
	isNearlyFull := l.cfg.Pressure.Condition(corev1.NodeDiskPressure).Status == corev1.ConditionTrue
	next := map[string]time.Time{}
	for uid, pod := range l.cfg.Pods.Running() {
		next[uid] = l.nextMeasure[uid]
		isDue := (isNearlyFull || limitsDisk(pod)) && !time.Now().Before(next[uid])
		if ctx.Err() != nil || !isDue {
			continue
		}
		began := time.Now()
		limited, cancel := context.WithTimeout(ctx, measureTimeout)
		usage, err := l.measurePod(limited, pod)
		cancel()
		if err != nil { // a partial result counts
			l.logger.Debug("pod disk usage was measured only in part", "pod", pod.Namespace+"/"+pod.Name, "error", err)
		}
		next[uid] = time.Now().Add(measureCooldown * time.Since(began))
		if cause, excess := usage.excess(pod); excess != "" {
			l.evict(cause, pod, excess)
		}
	}
	l.nextMeasure = next
}

// measurePod returns what it has counted, also with an error.
func (m *Manager) measurePod(ctx context.Context, pod *corev1.Pod) (*podDisk, error) {
	u := &podDisk{}
	var errC, errV error
	u.containers, errC = m.cfg.Runtime.DiskUsage(ctx, string(pod.UID))
	u.volumes, errV = m.cfg.Volumes.DiskUsage(ctx, pod)
	err := errors.Join(errC, errV)
	u.tooDeep = errors.Is(err, tree.ErrTooDeep)
	for _, part := range []map[string]tree.Usage{u.containers, u.volumes} {
		for _, one := range part {
			u.all = u.all.Add(one)
		}
	}
	return u, err
}

// excess says which limit of the pod is exceeded, "" for none.
func (u *podDisk) excess(pod *corev1.Pod) (cause signal, message string) {
	if u.tooDeep {
		return signalPodLimit, "cannot measure the pod's disk usage: " + tree.ErrTooDeep.Error()
	}
	for i := range pod.Spec.Volumes {
		v := &pod.Spec.Volumes[i]
		if v.EmptyDir == nil || v.EmptyDir.SizeLimit == nil || v.EmptyDir.SizeLimit.IsZero() {
			continue
		}
		if used := u.volumes[v.Name].Bytes; used > v.EmptyDir.SizeLimit.Value() {
			return signalEmptyDirLimit, fmt.Sprintf("volume %s uses %s, its sizeLimit is %s", v.Name, bytesText(used), v.EmptyDir.SizeLimit)
		}
	}
	limited := false
	for i := range pod.Spec.Containers {
		c := &pod.Spec.Containers[i]
		limit := c.Resources.Limits[corev1.ResourceEphemeralStorage]
		if limit.IsZero() {
			continue
		}
		limited = true
		if used := u.containers[c.Name].Bytes; used > limit.Value() {
			return signalContainerLimit, fmt.Sprintf("container %s uses %s of disk, its ephemeral-storage limit is %s", c.Name, bytesText(used), &limit)
		}
	}
	total := podresource.PodLimits(pod, podresource.PodResourcesOptions{})[corev1.ResourceEphemeralStorage] // with init containers and sidecars
	if limited && u.all.Bytes > total.Value() {
		return signalPodLimit, fmt.Sprintf("the pod uses %s of disk, the total ephemeral-storage limit of its containers is %s", bytesText(u.all.Bytes), &total)
	}
	return "", ""
}

func limitsDisk(pod *corev1.Pod) bool {
	return slices.ContainsFunc(pod.Spec.Volumes, func(v corev1.Volume) bool {
		return v.EmptyDir != nil && v.EmptyDir.SizeLimit != nil && v.EmptyDir.Medium == corev1.StorageMediumDefault
	}) || slices.ContainsFunc(pod.Spec.Containers, func(c corev1.Container) bool {
		_, ok := c.Resources.Limits[corev1.ResourceEphemeralStorage]
		return ok
	})
}

// diskRequest is the pod's ephemeral storage request, in bytes.
func diskRequest(pod *corev1.Pod) int64 {
	requests := podresource.PodRequests(pod, podresource.PodResourcesOptions{})
	return requests.StorageEphemeral().Value()
}

func bytesText(n int64) string { return resource.NewQuantity(n>>20<<20, resource.BinarySI).String() }
