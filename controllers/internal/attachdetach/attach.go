package attachdetach

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/config"
	"github.com/shepherd-project/shepherd/controllers/internal/nodeutil"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/podutil"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
	"github.com/shepherd-project/shepherd/controllers/internal/volumeutil"
	"github.com/shepherd-project/shepherd/fsm"
)

const csiPrefix = "kubernetes.io/csi/"

// csiVolume is a volume as its driver knows it. Several PersistentVolumes may name it, so it is
// the unit of planning.
type csiVolume struct {
	*volumeutil.Cache
	name        string // see index.CSIVolumeName
	driver      string
	handle      string
	sources     []*corev1.PersistentVolume
	attachments []*storagev1.VolumeAttachment
	grants      []volumeutil.MountGrant
	usersOn     map[string][]volumeUser // by node

	// Only reconcile needs these.
	plan     *plan.Plan
	needAges map[fsm.Key]bool
}

// volumeUser is a pod that has a node and has not finished.
type volumeUser struct {
	pod    *corev1.Pod
	source *corev1.PersistentVolume
}

// Controller returns the attach/detach controller.
func Controller(c *config.Config, gatherAges plan.GatherFunc) plan.Controller {
	st := &controller{gatherAges: gatherAges, needAges: map[fsm.Key]bool{}}
	return plan.Controller{
		Name:          "attach",
		Period:        c.ReplicationPeriod,
		Kinds:         []string{res.Attachments, res.Volumes, res.Claims, res.Pods, res.Nodes, res.CSIDrivers},
		Affects:       affects,
		Sweeps:        []string{res.Volumes, res.Attachments, res.Nodes},
		SkipAdmission: true,
		Gather:        st.gather,
		Plan:          st.plan,
	}
}

// controller holds the state of one term.
type controller struct {
	gatherAges plan.GatherFunc
	needAges   map[fsm.Key]bool // keys whose next pass needs heartbeat ages; see csiVolume.haveAges
}

// plan creates a VolumeAttachment for each node whose pods need a CSI volume, and
// deletes it when nothing there can write to the volume. The driver's external-attacher carries
// out both, and keeps the object with a finalizer until the volume is detached. A single-node
// volume of a driver without attachments gets a volumeutil.MountGrant instead.
func (st *controller) plan(w *plan.World) (*plan.Plan, error) {
	p, s := &plan.Plan{}, volumeutil.NewCache(w)
	planned := map[string]bool{"": true}
	once := func(name string) {
		if !planned[name] {
			planned[name] = true
			v := newCSIVolume(s, name)
			v.plan, v.needAges = p, st.needAges
			v.reconcile()
		}
	}
	for key := range w.Keys(p, res.Volumes) {
		if w.Index().Has(key, index.CSIVolumes) {
			once(index.CSIVolumeName(s.Volume(key.Name)))
		}
	}
	for a := range plan.Each[*storagev1.VolumeAttachment](w, p, res.Attachments) {
		once(volumeutil.AttachedVolume(w, a))
	}
	for key := range w.Keys(p, res.Nodes) {
		syncVolumesAttached(s, p, key)
	}
	return p, w.Err
}

func newCSIVolume(s *volumeutil.Cache, name string) *csiVolume {
	v := &csiVolume{Cache: s, name: name, usersOn: map[string][]volumeUser{},
		sources:     s.Volumes(index.OfCSIVolume(res.Volumes, name)),
		attachments: plan.Find[*storagev1.VolumeAttachment](s.World, index.OfCSIVolume(res.Attachments, name))}
	v.driver, v.handle, _ = strings.Cut(strings.TrimPrefix(name, csiPrefix), "^")
	for _, source := range v.sources { // those that others have created
		v.attachments = append(v.attachments, plan.Find[*storagev1.VolumeAttachment](s.World, index.Uses(res.Attachments, plan.KeyOf(source)))...)
	}
	if v.grants = grantsOf(v.sources); len(v.attachments)+len(v.grants) == 0 && !v.attachRequired() && !v.singleNode() {
		return v // without reading the pods, of which a shared file system can have thousands
	}
	for _, source := range v.sources {
		for _, c := range plan.Find[*corev1.PersistentVolumeClaim](s.World, index.Uses(res.Claims, plan.KeyOf(source))) {
			if c.Status.Phase != corev1.ClaimBound || !volumeutil.RefersTo(source, c) {
				continue
			}
			for _, pod := range s.RunningPods(volumeutil.NameOf(c)) {
				if !s.ForeignEphemeral(pod, c) {
					v.usersOn[pod.Spec.NodeName] = append(v.usersOn[pod.Spec.NodeName], volumeUser{pod, source})
				}
			}
		}
	}
	return v
}

func (v *csiVolume) attachRequired() bool { return v.AttachRequired(v.driver) }

// singleNode reports whether one of the PersistentVolumes allows only one node.
func (v *csiVolume) singleNode() bool {
	return slices.ContainsFunc(v.sources, volumeutil.AllowsOneNode)
}

func (v *csiVolume) attachmentKey(node string) fsm.Key {
	return volumeutil.AttachmentKey(v.driver, v.handle, node)
}

// activeOn returns the users on a node that are not being deleted.
func (v *csiVolume) activeOn(node string) []volumeUser {
	return slices.DeleteFunc(slices.Clone(v.usersOn[node]), func(u volumeUser) bool { return !podutil.Active(u.pod) })
}

func (v *csiVolume) reconcile() {
	obstacle := "" // why another node has to wait
	for _, a := range v.attachments {
		obstacle = cmp.Or(v.syncAttachment(a), obstacle)
	}
	for _, g := range v.grants {
		obstacle = cmp.Or(v.syncGrant(g), obstacle)
	}
	if !v.attachRequired() && !v.singleNode() {
		return
	}
	waiting := v.holdForRestore(v.waitingNodes())
	if len(waiting) == 0 || !v.singleNode() {
		for _, u := range waiting {
			v.plan.Add(v.attach(u))
		}
		return
	}
	if first := slices.IndexFunc(waiting, v.isFreeFor); first >= 0 {
		if obstacle = v.unknownUser(); obstacle == "" {
			v.plan.Add(v.assignTo(waiting[first], waiting))
		}
	}
	for i := 0; obstacle != "" && i < len(waiting); i++ {
		v.warnUsers(waiting[i].pod.Spec.NodeName, "Multi-Attach error", obstacle)
	}
}

// isFreeFor reports whether a single-node volume can go to a user's node. That node may have a
// grant and need an attachment, or the reverse, if the CSIDriver was replaced.
func (v *csiVolume) isFreeFor(u volumeUser) bool {
	node := u.pod.Spec.NodeName
	if v.attachRequired() {
		return len(v.attachments) == 0 && !slices.ContainsFunc(v.grants, func(g volumeutil.MountGrant) bool { return g.Node() != node })
	}
	return len(v.grants) == 0 && !slices.ContainsFunc(v.attachments, func(a *storagev1.VolumeAttachment) bool { return a.Spec.NodeName != node })
}

// assignTo gives a single-node volume to the node of one of the waiting users.
func (v *csiVolume) assignTo(u volumeUser, waiting []volumeUser) *plan.Change {
	if !v.attachRequired() {
		return v.grant(u)
	}
	c := v.attach(u)
	for _, other := range waiting {
		if other != u { // an earlier proposal may still be in flight
			c.IfAbsent(v.attachmentKey(other.pod.Spec.NodeName))
		}
	}
	return c
}

// isAssignedTo reports whether a node has the attachment or grant that its agent waits for.
func (v *csiVolume) isAssignedTo(node string) bool {
	if v.attachRequired() {
		return v.View.Get(v.attachmentKey(node)) != nil
	}
	return slices.ContainsFunc(v.grants, func(g volumeutil.MountGrant) bool { return g.Node() == node })
}

// syncAttachment does what is next for one attachment. It returns why the attachment stays, or "" if it
// is about to go.
func (v *csiVolume) syncAttachment(a *storagev1.VolumeAttachment) string {
	node, access := a.Spec.NodeName, v.accessBy(a)
	switch {
	case a.DeletionTimestamp != nil:
		return v.reportDetach(a)
	case a.Name != v.attachmentKey(node).Name:
		return fmt.Sprintf("VolumeAttachment %s, which Shepherd did not create, attaches it to node %s. Delete it when that node no longer uses the volume", a.Name, node)
	case !v.attachRequired() && !a.Status.Attached && len(a.Finalizers) == 0:
		v.plan.Add((&plan.Change{}).Remove(a)) // the CSIDriver came after the pod, and there is no attacher
		return ""
	case v.recordTaint(access):
		return ""
	case len(v.activeOn(node)) > 0:
		v.reportAttach(a)
		return usedOn(node)
	}
	return v.detach(access)
}

// waitingNodes returns a user for each node that needs the volume and does not have it. A pod that
// already runs comes first: its attachment was deleted, or it is older than grants. Then ready nodes, then older pods.
func (v *csiVolume) waitingNodes() (waiting []volumeUser) {
	pending := func(u volumeUser) bool { return u.pod.Status.Phase != corev1.PodRunning }
	unready := func(u volumeUser) bool {
		return nodeutil.ReadyStatus(v.Node(u.pod.Spec.NodeName)) != corev1.ConditionTrue
	}
	order := func(a, b volumeUser) int {
		return cmp.Or(plan.FalseFirst(pending(a), pending(b)), plan.FalseFirst(unready(a), unready(b)), a.pod.CreationTimestamp.Compare(b.pod.CreationTimestamp.Time))
	}
	for _, node := range slices.Sorted(maps.Keys(v.usersOn)) {
		if users := v.activeOn(node); len(users) > 0 && !v.isAssignedTo(node) && v.Node(node) != nil && v.Node(node).DeletionTimestamp == nil {
			waiting = append(waiting, slices.MinFunc(users, order))
		}
	}
	slices.SortStableFunc(waiting, order)
	return waiting
}

// unknownUser describes a ready node that uses the volume with neither an attachment nor an active
// pod, as after a restore or a manual deletion of the attachment. Fenced pods that have stopped do
// not count: the node may be back from a fenced detach, and unable to unmount a disk that it lost.
// Nor does a Lost node that a detach has cut off, as a storage operator does within seconds.
func (v *csiVolume) unknownUser() string {
	for _, node := range plan.Find[*corev1.Node](v.World, index.OfCSIVolume(res.Nodes, v.name)) {
		if wire.VerdictOf(node) == wire.Lost && volumeutil.IsConfirmed(v.World, node) && slices.ContainsFunc(v.sources, v.DetachCutsOff) {
			continue
		}
		running := slices.ContainsFunc(v.usersOn[node.Name], func(u volumeUser) bool { return podutil.HasRunningContainer(u.pod) })
		readyWithoutPods := nodeutil.ReadyStatus(node) == corev1.ConditionTrue && len(v.activeOn(node.Name)) == 0
		if !readyWithoutPods {
			continue
		}
		endsByFence := !running && v.attachRequired() && len(fencedUsers(node, v.name)) > 0
		if !endsByFence {
			return fmt.Sprintf("node %s still has it mounted for a deleted pod. Check the CSI driver there; after a restore, run sheepctl cluster confirm-restore", node.Name)
		}
	}
	return ""
}

func (v *csiVolume) attach(u volumeUser) *plan.Change {
	a := &storagev1.VolumeAttachment{
		ObjectMeta: metav1.ObjectMeta{Name: v.attachmentKey(u.pod.Spec.NodeName).Name, Annotations: map[string]string{index.AnnotationAttachedVolume: v.name}},
		Spec: storagev1.VolumeAttachmentSpec{Attacher: v.driver, NodeName: u.pod.Spec.NodeName,
			Source: storagev1.VolumeAttachmentSource{PersistentVolumeName: new(u.source.Name)}},
	}
	if epoch := v.View.Epoch(); epoch > 0 {
		a.Annotations[wire.AnnotationRestoreEpoch] = strconv.FormatUint(epoch, 10)
	}
	v.PrepareForCreate(a)
	return (&plan.Change{}).IfUnchanged(u.pod).IfUnchanged(u.source).IfExists(v.Node(a.Spec.NodeName)).Create(a)
}
