package volumes

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/base/backoff"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/volume/replica"
	"github.com/shepherd-project/shepherd/api/volume/volumebackup"
	"github.com/shepherd-project/shepherd/api/volume/volumemove"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/fsm"
)

const (
	// firstBackupAfter gives the first pod of a new volume the time to start.
	firstBackupAfter = time.Minute
	// checkWait is how long a backup that is due waits for the check of the previous one.
	checkWait = 10 * time.Minute
)

var (
	// backupRetry is slow because each attempt may freeze a pod.
	backupRetry  = backoff.Exponential{Base: 30 * time.Second, Limit: 30 * time.Minute}
	restoreRetry = backoff.Exponential{Base: 5 * time.Second, Limit: 5 * time.Minute}
)

// world is what decisions read. It has no clock and does no I/O.
type world struct {
	view     *fsm.View
	decoder  *resource.Decoder
	schedule Schedule
	scope    string
	now      time.Time
	tasks    []*task
	inside   *inside
}

func newWorld(view *fsm.View, decoder *resource.Decoder, schedule Schedule, now time.Time) (*world, error) {
	tasks, err := readTasks(view, "")
	inside, errInside := readInside(view, schedule.Target)
	w := &world{view: view, decoder: decoder, schedule: schedule, scope: schedule.scope(view), now: now, tasks: tasks, inside: inside}
	return w, cmp.Or(err, errInside)
}

func (s *Service) world() (*world, error) {
	view := s.cfg.Store.View()
	schedule, err := s.cfg.Schedule(view)
	if err != nil {
		return nil, err
	}
	return newWorld(view, s.cfg.Decoder, schedule, s.cfg.Node.Now())
}

// writable is false while the target may be in use by the original of a restored cluster.
func (w *world) writable() bool { return w.schedule.Enabled && !w.view.RestoreUnconfirmed() }

// elapsed is also true for a time in the future, which a wrong clock has left.
func (w *world) elapsed(since time.Time, d time.Duration) bool {
	return w.now.Sub(since) >= d || since.After(w.now.Add(time.Minute))
}

// claim is a bound claim with its volume and its record.
type claim struct {
	*corev1.PersistentVolumeClaim
	volume *corev1.PersistentVolume
	record *record
	node   string
	// created is the revision at which the volume was.
	created uint64
	// holdsTarget says that the S3 server of the backups has its data there.
	holdsTarget bool
}

func (c *claim) name() string { return c.Namespace + "/" + c.Name }

func (c *claim) supported() bool {
	return (resource.IsLocalData(c.volume) || replica.Is(c.volume)) && c.node != ""
}

// optedOut is true by default for the claim of an ephemeral volume, which goes with its pod, and for one that holds the target.
// A value that is no boolean opts nothing out.
func (c *claim) optedOut() bool {
	text, given := c.Annotations[volumebackup.AnnotationBackup]
	if !given && (c.holdsTarget || wire.ClaimEphemeral(c.PersistentVolumeClaim)) {
		return true
	}
	wanted, err := strconv.ParseBool(text)
	return err == nil && !wanted
}

func (c *claim) included() bool { return c.supported() && !c.optedOut() }

// claim returns nil unless the claim is bound.
func (w *world) claim(namespace, name string) (*claim, error) {
	pvc, found, err := resource.Get[*corev1.PersistentVolumeClaim](w.decoder, w.view, claimResource, namespace, name)
	if err != nil || !found || pvc.Status.Phase != corev1.ClaimBound {
		return nil, err
	}
	volume, err := w.volume(pvc.Spec.VolumeName)
	if volume == nil || volume.Spec.ClaimRef == nil || volume.Spec.ClaimRef.UID != pvc.UID {
		return nil, err
	}
	c := &claim{PersistentVolumeClaim: pvc, volume: volume, node: resource.NodeOfVolume(volume)}
	c.holdsTarget = slices.Contains(w.inside.Claims, pvc.UID)
	c.created = w.view.Get(fsm.Key{Resource: volumeResource, Name: volume.Name}).Created
	if replica.Is(volume) {
		if c.node, err = w.nodeOfReplicas(c); err != nil {
			return nil, err
		}
	}
	c.record, err = readRecord(w.view, c.name(), pvc.UID)
	return c, err
}

// volume returns nil if there is none.
func (w *world) volume(name string) (*corev1.PersistentVolume, error) {
	volume, found, err := resource.Get[*corev1.PersistentVolume](w.decoder, w.view, volumeResource, "", name)
	if err != nil || !found {
		return nil, err
	}
	return volume, nil
}

// claimsIn also returns the claims that are not bound.
func (w *world) claimsIn(namespace string) ([]*corev1.PersistentVolumeClaim, error) {
	return resource.List[*corev1.PersistentVolumeClaim](w.decoder, w.view, claimResource, namespace)
}

func (w *world) claims() (claims []*claim, err error) {
	for o := range w.view.List(claimResource, "") {
		c, err := w.claim(o.Key.Namespace, o.Key.Name)
		if err != nil {
			return nil, err
		}
		if c != nil {
			claims = append(claims, c)
		}
	}
	return claims, nil
}

// nodeProblem says why a node cannot take a task, or is "".
func (w *world) nodeProblem(name string) string {
	node, found, err := resource.Get[*corev1.Node](w.decoder, w.view, "nodes", "", name)
	switch {
	case err != nil:
		return err.Error()
	case !found:
		return fmt.Sprintf("node %s does not exist", name)
	case !wire.NodeReady(node):
		return fmt.Sprintf("node %s is not ready", name)
	case wire.HealthOf(node) != wire.NodeHealthy:
		return fmt.Sprintf("node %s is %s", name, wire.HealthOf(node))
	}
	return ""
}

// backupOf returns the task that backs a claim up, or nil.
func (w *world) backupOf(c *claim) *task {
	for _, t := range w.tasks {
		if t.Kind == volumebackup.KindBackup && slices.ContainsFunc(t.Volumes, func(v taskVolume) bool { return v.Name == c.volume.Name }) {
			return t
		}
	}
	return nil
}

// restoring reports whether a restore needs a backup of the claim.
func (w *world) restoring(c *claim) bool {
	return slices.ContainsFunc(w.tasks, func(t *task) bool {
		return t.Kind == volumebackup.KindFill && !t.Done && t.Backup.Namespace == c.Namespace && t.Backup.Claim == c.Name
	})
}

// filling reports whether the claim's volume still waits for its data.
func (w *world) filling(c *claim) bool {
	return slices.ContainsFunc(w.tasks, func(t *task) bool {
		return t.Kind == volumebackup.KindFill && !t.Done && t.Volumes[0].Name == c.volume.Name
	})
}

// isUncompared reports whether a restore may still find newer data for the claim. A backup would give the old data a
// new date, and the next restore would prefer it.
func (c *claim) isUncompared() bool {
	return volumemove.WaitOf(c.volume).Has(volumemove.WaitUncompared)
}

// requested reports whether the schedule has changed since the claim's last attempt, or its own backup was asked for.
func (w *world) requested(c *claim) bool {
	if c.record.Requested > 0 {
		return true
	}
	if c.record.Attempted > 0 { // the request outlasts a move, which gives the claim a new volume
		return w.schedule.Revision > c.record.Attempted
	}
	return w.schedule.Revision > c.created
}

func (w *world) isDue(c *claim) bool {
	switch r := c.record; {
	case w.requested(c):
		return true
	case r.Error != "":
		return w.elapsed(r.Failed, min(backupRetry.Delay(r.Failures-1), w.schedule.Interval))
	case r.Scope != w.scope || r.Newest.Snapshot == "":
		return w.elapsed(c.volume.CreationTimestamp.Time, min(firstBackupAfter, w.schedule.Interval))
	default:
		return w.elapsed(r.Newest.Time, w.schedule.Interval)
	}
}

// awaitsCheck reports whether the claim's newest backup can and should be checked now.
func (w *world) awaitsCheck(c *claim) bool {
	return c.record.Unchecked && c.record.Scope == w.scope && w.backupOf(c) == nil
}

// backupOn returns a node's backup task, or nil.
func (w *world) backupOn(node string) *task {
	i := slices.IndexFunc(w.tasks, func(t *task) bool { return t.Kind == volumebackup.KindBackup && t.Node == node })
	if i < 0 {
		return nil
	}
	return w.tasks[i]
}

// due returns the backups to begin next. Each idle node gets the claim that has waited longest, with its batch.
// busy names the claims that must be left alone.
func (w *world) due(claims []*claim, busy func(*claim) bool) (batches []*batch, err error) {
	claims = slices.DeleteFunc(slices.Clone(claims), func(c *claim) bool { return !c.included() || w.filling(c) || c.isUncompared() })
	last := func(c *claim) time.Time {
		return slices.MaxFunc([]time.Time{c.record.Newest.Time, c.record.Failed}, time.Time.Compare)
	}
	slices.SortStableFunc(claims, func(a, b *claim) int { return last(a).Compare(last(b)) })
	waits := func(c *claim) bool {
		return busy(c) || w.awaitsCheck(c) && !w.elapsed(c.record.Newest.Time, w.schedule.Interval+checkWait)
	}
	taken := map[string]bool{}
	isBusy := func(node string) bool { return taken[node] || w.backupOn(node) != nil }
	batcher := newBatcher(w, claims)
	for _, c := range claims {
		if isBusy(c.node) || !w.isDue(c) || w.nodeProblem(c.node) != "" {
			continue
		}
		b, err := batcher.batchOf(c)
		if err != nil {
			return nil, err
		}
		nodes := b.nodes()
		// A set keeps its idle nodes free until the others are, unless one of those is slow.
		behindSlowNode := slices.ContainsFunc(nodes, func(node string) bool { return w.isBusyFor(node, slowBackup) })
		if behindSlowNode || slices.ContainsFunc(b.claims(), waits) {
			continue
		}
		if !slices.ContainsFunc(nodes, isBusy) {
			batches = append(batches, b)
		}
		for _, node := range nodes {
			taken[node] = true
		}
	}
	return batches, nil
}

// isBusyFor reports whether a node's present backup began at least that long ago.
func (w *world) isBusyFor(node string, d time.Duration) bool {
	t := w.backupOn(node)
	return t != nil && w.elapsed(t.Time, d)
}

// groupOf returns the claims that pods connect with the first, directly or through other claims.
func (w *world) groupOf(first *claim, claims []*claim) ([]*claim, error) {
	pods, err := resource.List[*corev1.Pod](w.decoder, w.view, "pods", first.Namespace)
	if err != nil {
		return nil, err
	}
	pods = slices.DeleteFunc(pods, func(p *corev1.Pod) bool {
		return p.Spec.NodeName != first.node && !replica.Is(first.volume) || wire.PodFinished(p)
	})
	group := []*claim{first}
	for i := 0; i < len(group); i++ {
		for _, pod := range pods {
			if !uses(pod, group[i]) {
				continue
			}
			for _, other := range claims {
				if other.node == first.node && uses(pod, other) && !slices.Contains(group, other) {
					group = append(group, other)
				}
			}
		}
	}
	slices.SortFunc(group, func(a, b *claim) int { return cmp.Compare(a.Name, b.Name) })
	return group, nil
}

func uses(pod *corev1.Pod, c *claim) bool {
	return pod.Namespace == c.Namespace && slices.Contains(wire.PodClaims(pod), c.Name)
}

// claimsOf returns the claims of a backup task, or nil if the task must not go on.
func (w *world) claimsOf(t *task) (claims []*claim, err error) {
	if !w.writable() || t.Scope != w.scope {
		return nil, nil
	}
	for _, v := range t.Volumes {
		c, err := w.claim(v.Namespace, v.Claim)
		if err != nil || c == nil || !c.included() || c.node != t.Node || c.volume.Name != v.Name || c.record.Repository != v.Repository {
			return nil, err
		}
		claims = append(claims, c)
	}
	return claims, nil
}

// isValid reports whether a task's node still holds its volumes, and may work on them.
func (w *world) isValid(t *task) (bool, error) {
	if t.Kind == volumebackup.KindBackup {
		claims, err := w.claimsOf(t)
		return claims != nil, err
	}
	volume, err := w.volume(t.Volumes[0].Name)
	return volume != nil && volume.DeletionTimestamp == nil && resource.NodeOfVolume(volume) == t.Node, err
}
