package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/agent/tree"
	"github.com/shepherd-project/shepherd/agent/volume"
)

const (
	// diskInterval is how often the disk is looked at.
	diskInterval = 10 * time.Second
	// diskPatience bounds one look at one pod's files. The next look at them comes
	// after diskShare times as long as the last one took.
	diskPatience, diskShare = 20 * time.Second, 20
	// The pods are to leave the size of the disk divided by diskReserve free: enough
	// for images, logs and other pods.
	diskReserve = 20
	reservePart = 1000 / diskReserve // in thousandths of the disk
	// A disk without its reserve takes no new pods, unless it is so large that this much is still free.
	diskFloorBytes, diskFloorFiles = 1 << 30, 50_000
)

// diskWatch ends pods that write more to the disk than they may: more than
// their own limits say, or so much that the machine has none left for others.
type diskWatch struct {
	m      *podManager
	space  func() (diskSpace, error)
	images *imageGC
	seen   map[string]*podDisk // by UID
	calm   time.Time           // no pod is evicted for a full disk before: the files of the last one are being removed
	parts  map[string]int64    // what each pod had at that eviction; see relieve
	full   bool                // the node takes no new pods
}

// diskSpace is what the file system of the data directory has.
type diskSpace struct{ total, free tree.Usage }

// podDisk is what a pod took when it was last measured.
type podDisk struct {
	containers, volumes map[string]tree.Usage
	all                 tree.Usage
	hidden              bool // some of it lies too deep to be measured
	again               time.Time
}

func newDiskWatch(m *podManager) *diskWatch {
	return &diskWatch{m: m, seen: map[string]*podDisk{}, space: func() (diskSpace, error) { return spaceAt(m.cfg.DataDir) }}
}

func spaceAt(dir string) (diskSpace, error) {
	var st unix.Statfs_t
	if err := unix.Statfs(dir, &st); err != nil {
		return diskSpace{}, fmt.Errorf("space in %s: %w", dir, err)
	}
	return diskSpace{
		total: tree.Usage{Bytes: int64(st.Blocks) * st.Bsize, Files: int64(st.Files)},
		free:  tree.Usage{Bytes: int64(st.Bavail) * st.Bsize, Files: int64(st.Ffree)},
	}, nil
}

// scarce returns what the disk lacks of its reserve.
func (s diskSpace) scarce() tree.Usage {
	return tree.Usage{Bytes: max(s.total.Bytes/diskReserve-s.free.Bytes, 0), Files: max(s.total.Files/diskReserve-s.free.Files, 0)}
}

// look measures the pods that have limits and, while the disk is nearly full,
// all others.
func (d *diskWatch) look(ctx context.Context) {
	space, err := d.space()
	if err != nil {
		d.m.logger.Warn("cannot check disk usage", "error", err)
	}
	space = d.images.byThresholds(ctx, space)
	lack := space.scarce()
	pods := d.m.running()
	for uid := range d.seen {
		if pods[uid] == nil {
			delete(d.seen, uid)
		}
	}
	evictedOne := false
	for uid, pod := range pods {
		if ctx.Err() != nil {
			return
		}
		if lack == (tree.Usage{}) && !limitsDisk(pod) {
			continue
		}
		if excess := d.measure(ctx, pod).excess(pod); excess != "" {
			d.m.evict(pod, excess)
			delete(pods, uid)
			evictedOne = true
		}
	}
	volumes := lack != (tree.Usage{}) && d.blameVolumes(ctx, pods, space, lack)
	if lack != (tree.Usage{}) && !volumes {
		d.relieve(ctx, pods, space, lack)
	}
	if space, err = d.space(); err == nil { // images may have been removed
		d.report(space, volumes || evictedOne || d.m.machine.pressure.relieving())
	}
}

// report sets the Node's conditions. While pods are to blame and are being evicted, the node stays
// in service: else a tenant could take one node after the other out of it.
func (d *diskWatch) report(space diskSpace, podsAtFault bool) {
	below := func(floor tree.Usage) string {
		switch {
		case space.free.Bytes < floor.Bytes:
			return "space"
		case space.free.Files < floor.Files:
			return "inodes"
		}
		return ""
	}
	reserve := tree.Usage{Bytes: space.total.Bytes / diskReserve, Files: space.total.Files / diskReserve}
	cause, missing := "", below(d.floor(space))
	if d.full = missing != "" && (d.full || !podsAtFault); d.full {
		cause = fmt.Sprintf("the disk of %s is nearly out of %s", d.m.cfg.DataDir, missing)
	}
	d.m.setCannotStart(&d.m.starts.disk, cause, "remove files from that file system, or enlarge it")
	if low := below(reserve); low != "" {
		cause = fmt.Sprintf("the disk of %s has less than %d%% of its %s free", d.m.cfg.DataDir, 100/diskReserve, low)
	}
	if d.m.machine.pressure.setLowDisk(cause) {
		kick(d.m.news)
	}
}

// floor is the free space below which the node takes no new pods.
func (d *diskWatch) floor(space diskSpace) tree.Usage {
	floor := tree.Usage{Bytes: min(space.total.Bytes/diskReserve, diskFloorBytes), Files: min(space.total.Files/diskReserve, diskFloorFiles)}
	if d.full { // hysteresis
		floor = floor.Add(tree.Usage{Bytes: floor.Bytes / 5, Files: floor.Files / 5})
	}
	return floor
}

// relieve evicts the pod that has taken most of what is scarce, beyond what it has requested.
// If there is none and the disk is below its floor, requests protect no pod. Soon after an
// eviction, it evicts only a pod that has grown much since.
func (d *diskWatch) relieve(ctx context.Context, pods map[string]*corev1.Pod, space diskSpace, lack tree.Usage) {
	var uids []string
	parts, beyond := map[string]int64{}, map[string]int64{} // in thousandths of the disk
	for uid, pod := range pods {
		seen := d.seen[uid]
		switch {
		case seen == nil:
			continue
		case lack.Bytes > 0:
			parts[uid] = seen.all.Bytes * 1000 / space.total.Bytes
			beyond[uid] = max(seen.all.Bytes-diskRequest(pod), 0) * 1000 / space.total.Bytes
		default:
			parts[uid] = seen.all.Files * 1000 / space.total.Files
			beyond[uid] = parts[uid]
		}
		if time.Now().After(d.calm) || parts[uid]-d.parts[uid] >= reservePart {
			uids = append(uids, uid)
		}
	}
	most := d.largest(uids, beyond)
	if most == "" && space.free.Bytes < d.floor(space).Bytes {
		most = d.largest(uids, parts)
	}
	if most == "" || d.images.avertsEviction(ctx, space) {
		return
	}
	u := d.seen[most].all
	d.calm, d.parts = time.Now().Add(evictedGrace+time.Minute), parts
	d.m.relieve(corev1.NodeDiskPressure, pods[most], fmt.Sprintf("the node's disk is nearly full, and this pod uses the most ephemeral storage: %s in %d files", bytesText(u.Bytes), u.Files))
}

// largest returns the one of uids with the largest part. If even that pod has taken little, evicting
// it would not help, unless there are many like it: then it returns "".
func (d *diskWatch) largest(uids []string, parts map[string]int64) string {
	if len(uids) == 0 {
		return ""
	}
	var sum int64
	for _, part := range parts {
		sum += part
	}
	most := slices.MaxFunc(uids, func(a, b string) int { return cmp.Compare(parts[a], parts[b]) })
	u := d.seen[most].all
	innocent := u.Bytes < 1<<20 && u.Files < 100 && parts[most] < reservePart // on a small disk, any pod has 1%
	if innocent || parts[most] < reservePart/5 && sum < 2*reservePart {
		return ""
	}
	return most
}

// blameVolumes says whether persistent volumes beyond their size are why the disk is full, and
// evicts the pods that use them: this is their problem alone. The data stays, so they are
// evicted again whenever they come back, until somebody makes room.
func (d *diskWatch) blameVolumes(ctx context.Context, pods map[string]*corev1.Pod, space diskSpace, lack tree.Usage) bool {
	over := d.m.local.oversize(ctx)
	var sum int64
	for _, bytes := range over {
		sum += bytes
	}
	if lack.Bytes == 0 || sum < lack.Bytes {
		return false
	}
	averted := sync.OnceValue(func() bool { return d.images.avertsEviction(ctx, space) })
	for _, pod := range pods {
		for i := range pod.Spec.Volumes {
			claim := volume.ClaimName(pod, &pod.Spec.Volumes[i])
			if bytes := over[types.NamespacedName{Namespace: pod.Namespace, Name: claim}]; bytes > 0 && !averted() {
				d.m.evict(pod, fmt.Sprintf("the node's disk is nearly full, and claim %s uses %s more than its size", claim, bytesText(bytes)))
				break
			}
		}
	}
	return true
}

// measure returns what the pod takes, as last seen while another look would
// cost too much.
func (d *diskWatch) measure(ctx context.Context, pod *corev1.Pod) *podDisk {
	uid := string(pod.UID)
	if u := d.seen[uid]; u != nil && time.Now().Before(u.again) {
		return u
	}
	began := time.Now()
	ctx, cancel := context.WithTimeout(ctx, diskPatience)
	defer cancel()
	u := &podDisk{}
	var errC, errV error
	u.containers, errC = d.m.runtime.DiskUsage(ctx, uid)
	u.volumes, errV = d.m.volumes.DiskUsage(ctx, pod)
	if err := errors.Join(errC, errV); err != nil { // what was counted counts
		d.m.logger.Debug("pod disk usage was measured only in part", "pod", pod.Namespace+"/"+pod.Name, "error", err)
	}
	u.hidden = errors.Is(errC, tree.ErrTooDeep) || errors.Is(errV, tree.ErrTooDeep)
	for _, part := range []map[string]tree.Usage{u.containers, u.volumes} {
		for _, one := range part {
			u.all = u.all.Add(one)
		}
	}
	u.again = time.Now().Add(diskShare * time.Since(began))
	d.seen[uid] = u
	return u
}

// excess says which limit of the pod is exceeded, "" for none.
func (u *podDisk) excess(pod *corev1.Pod) string {
	if u.hidden {
		return "cannot measure the pod's disk usage: " + tree.ErrTooDeep.Error()
	}
	for i := range pod.Spec.Volumes {
		v := &pod.Spec.Volumes[i]
		if v.EmptyDir == nil || v.EmptyDir.SizeLimit == nil {
			continue
		}
		if used := u.volumes[v.Name].Bytes; used > v.EmptyDir.SizeLimit.Value() {
			return fmt.Sprintf("volume %s uses %s, its sizeLimit is %s", v.Name, bytesText(used), v.EmptyDir.SizeLimit)
		}
	}
	var total resource.Quantity
	for i := range pod.Spec.Containers {
		c := &pod.Spec.Containers[i]
		limit, ok := c.Resources.Limits[corev1.ResourceEphemeralStorage]
		if !ok {
			continue
		}
		total.Add(limit)
		if used := u.containers[c.Name].Bytes; used > limit.Value() {
			return fmt.Sprintf("container %s uses %s of disk, its ephemeral-storage limit is %s", c.Name, bytesText(used), &limit)
		}
	}
	if !total.IsZero() && u.all.Bytes > total.Value() {
		return fmt.Sprintf("the pod uses %s of disk, the total ephemeral-storage limit of its containers is %s", bytesText(u.all.Bytes), &total)
	}
	return ""
}

func limitsDisk(pod *corev1.Pod) bool {
	return slices.ContainsFunc(pod.Spec.Volumes, func(v corev1.Volume) bool {
		return v.EmptyDir != nil && v.EmptyDir.SizeLimit != nil && v.EmptyDir.Medium == corev1.StorageMediumDefault
	}) || slices.ContainsFunc(pod.Spec.Containers, func(c corev1.Container) bool {
		_, ok := c.Resources.Limits[corev1.ResourceEphemeralStorage]
		return ok
	})
}

// diskRequest is what the pod's containers were promised, in bytes.
func diskRequest(pod *corev1.Pod) int64 {
	var sum int64
	for i := range pod.Spec.Containers {
		sum += pod.Spec.Containers[i].Resources.Requests.StorageEphemeral().Value()
	}
	return sum
}

func bytesText(n int64) string { return resource.NewQuantity(n>>20<<20, resource.BinarySI).String() }

// running are the pods that are neither finished nor being deleted.
func (m *podManager) running() map[string]*corev1.Pod {
	m.mu.Lock()
	defer m.mu.Unlock()
	out := map[string]*corev1.Pod{}
	for uid, w := range m.workers {
		w.mu.Lock()
		if pod := w.pod; pod != nil && !w.absent && w.evicted == "" && pod.DeletionTimestamp == nil && !final(&pod.Status) {
			out[uid] = pod
		}
		w.mu.Unlock()
	}
	return out
}

// evicted is the reason in the status of an evicted pod, and of its event.
const evicted = "Evicted"

// evictedGrace is how long the containers of an evicted pod have to end by themselves, as in
// Kubernetes: while they run, they go on to take what the others lack.
const evictedGrace = time.Second

// evict ends a pod because it takes too much of the machine. The pod's status
// becomes Failed, and its controller makes another one.
func (m *podManager) evict(pod *corev1.Pod, why string) {
	m.mu.Lock()
	w := m.workers[string(pod.UID)]
	m.mu.Unlock()
	if w == nil {
		return
	}
	w.mu.Lock()
	w.evicted = why
	w.mu.Unlock()
	m.logger.Warn("pod evicted", "pod", pod.Namespace+"/"+pod.Name, "reason", why)
	m.events.event(pod, "", corev1.EventTypeWarning, evicted, "Evicted: %s", why)
	kick(w.wake)
}
