package controllers

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/fsm"
)

const csiPrefix = "kubernetes.io/csi/"

// csiVolume is a volume as its driver knows it. Several PersistentVolumes may name it, so it is
// the unit of planning.
type csiVolume struct {
	*storage
	name        string // see index.CSIVolumeName
	driver      string
	handle      string
	sources     []*corev1.PersistentVolume
	attachments []*storagev1.VolumeAttachment
	grants      []mountGrant
	usersOn     map[string][]volumeUser // by node

	// Only reconcile needs these.
	plan     *plan
	needAges map[fsm.Key]bool
}

// volumeUser is a pod that has a node and has not finished.
type volumeUser struct {
	pod    *corev1.Pod
	source *corev1.PersistentVolume
}

// attachController returns the attach/detach controller.
func attachController(c *Config, gatherAges gatherFunc) controller {
	st := &attachState{gatherAges: gatherAges, needAges: map[fsm.Key]bool{}}
	return controller{
		name:    "attach",
		period:  c.ReplicationPeriod,
		kinds:   []string{resAttachments, resVolumes, resClaims, resPods, resNodes, resCSIDrivers},
		affects: affectsAttachments,
		sweeps:  []string{resVolumes, resAttachments, resNodes},
		exempt:  true,
		gather:  st.gather,
		plan:    st.plan,
	}
}

// attachState is the controller's state during one term.
type attachState struct {
	gatherAges gatherFunc
	needAges   map[fsm.Key]bool // keys whose next pass needs heartbeat ages; see csiVolume.haveAges
}

// plan creates a VolumeAttachment for each node whose pods need a CSI volume, and
// deletes it when nothing there can write to the volume. The driver's external-attacher carries
// out both, and keeps the object with a finalizer until the volume is detached. A single-node
// volume of a driver without attachments gets a mountGrant instead.
func (st *attachState) plan(w *world) (*plan, error) {
	p, s := &plan{}, newStorage(w)
	planned := map[string]bool{"": true}
	once := func(name string) {
		if !planned[name] {
			planned[name] = true
			v := s.csiVolume(name)
			v.plan, v.needAges = p, st.needAges
			v.reconcile()
		}
	}
	for key := range w.keys(p, resVolumes) {
		if w.index().Has(key, index.CSIVolumes) {
			once(index.CSIVolumeName(s.volume(key.Name)))
		}
	}
	for a := range each[*storagev1.VolumeAttachment](w, p, resAttachments) {
		once(w.attachedVolume(a))
	}
	for key := range w.keys(p, resNodes) {
		s.listAttached(p, key)
	}
	return p, w.err
}

// attachedVolume returns the name of an attachment's CSI volume, or "".
func (w *world) attachedVolume(a *storagev1.VolumeAttachment) string {
	if name := a.Annotations[index.AnnotationAttachedVolume]; name != "" {
		return name
	}
	return index.CSIVolumeName(lookup[*corev1.PersistentVolume](w, resVolumes, "", ptr.Deref(a.Spec.Source.PersistentVolumeName, "")))
}

func (s *storage) csiVolume(name string) *csiVolume {
	v := &csiVolume{storage: s, name: name, usersOn: map[string][]volumeUser{},
		sources:     s.volumes(index.OfCSIVolume(resVolumes, name)),
		attachments: find[*storagev1.VolumeAttachment](s.world, index.OfCSIVolume(resAttachments, name))}
	v.driver, v.handle, _ = strings.Cut(strings.TrimPrefix(name, csiPrefix), "^")
	for _, source := range v.sources { // those that others have created
		v.attachments = append(v.attachments, find[*storagev1.VolumeAttachment](s.world, index.Uses(resAttachments, keyOf(source)))...)
	}
	if v.grants = grantsOf(v.sources); len(v.attachments)+len(v.grants) == 0 && !v.attachRequired() && !v.singleNode() {
		return v // without reading the pods, of which a shared file system can have thousands
	}
	for _, source := range v.sources {
		for _, c := range find[*corev1.PersistentVolumeClaim](s.world, index.Uses(resClaims, keyOf(source))) {
			if c.Status.Phase != corev1.ClaimBound || !refersTo(source, c) {
				continue
			}
			for _, pod := range s.running(nameOf(c)) {
				if !s.foreign(pod, c) {
					v.usersOn[pod.Spec.NodeName] = append(v.usersOn[pod.Spec.NodeName], volumeUser{pod, source})
				}
			}
		}
	}
	return v
}

// attaches is true for a driver without a CSIDriver, as in Kubernetes.
func (s *storage) attaches(driver string) bool {
	d := s.csiDriver(driver)
	return d == nil || ptr.Deref(d.Spec.AttachRequired, true)
}

func (v *csiVolume) attachRequired() bool { return v.attaches(v.driver) }

// singleNode reports whether one of the PersistentVolumes allows only one node.
func (v *csiVolume) singleNode() bool { return slices.ContainsFunc(v.sources, allowsOneNode) }

func allowsOneNode(source *corev1.PersistentVolume) bool {
	return !slices.Contains(source.Spec.AccessModes, corev1.ReadWriteMany) && !slices.Contains(source.Spec.AccessModes, corev1.ReadOnlyMany)
}

// attachmentKey has the name under which agents and kubelets look for the attachment.
func (v *csiVolume) attachmentKey(node string) fsm.Key {
	return fsm.Key{Resource: resAttachments, Name: fmt.Sprintf("csi-%x", sha256.Sum256([]byte(v.handle+v.driver+node)))}
}

// activeOn returns the users on a node that are not being deleted.
func (v *csiVolume) activeOn(node string) []volumeUser {
	return slices.DeleteFunc(slices.Clone(v.usersOn[node]), func(u volumeUser) bool { return !active(u.pod) })
}

func (v *csiVolume) reconcile() {
	obstacle := "" // why another node has to wait
	for _, a := range v.attachments {
		obstacle = cmp.Or(v.follow(a), obstacle)
	}
	for _, g := range v.grants {
		obstacle = cmp.Or(v.followGrant(g), obstacle)
	}
	if !v.attachRequired() && !v.singleNode() {
		return
	}
	waiting := v.waitingNodes()
	if len(waiting) == 0 || !v.singleNode() {
		for _, u := range waiting {
			v.plan.add(v.attach(u))
		}
		return
	}
	if first := slices.IndexFunc(waiting, v.isFreeFor); first >= 0 {
		if obstacle = v.unknownUser(); obstacle == "" {
			v.plan.add(v.giveTo(waiting[first], waiting))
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
		return len(v.attachments) == 0 && !slices.ContainsFunc(v.grants, func(g mountGrant) bool { return g.node() != node })
	}
	return len(v.grants) == 0 && !slices.ContainsFunc(v.attachments, func(a *storagev1.VolumeAttachment) bool { return a.Spec.NodeName != node })
}

// giveTo gives a single-node volume to the node of one of the waiting users.
func (v *csiVolume) giveTo(u volumeUser, waiting []volumeUser) *change {
	if !v.attachRequired() {
		return v.grant(u)
	}
	c := v.attach(u)
	for _, other := range waiting {
		if other != u { // an earlier proposal may still be in flight
			c.absent(v.attachmentKey(other.pod.Spec.NodeName))
		}
	}
	return c
}

// isGivenTo reports whether a node has the attachment or grant that its agent waits for.
func (v *csiVolume) isGivenTo(node string) bool {
	if v.attachRequired() {
		return v.view.Get(v.attachmentKey(node)) != nil
	}
	return slices.ContainsFunc(v.grants, func(g mountGrant) bool { return g.node() == node })
}

// follow does what is next for one attachment. It returns why the attachment stays, or "" if it
// is about to go.
func (v *csiVolume) follow(a *storagev1.VolumeAttachment) string {
	node, access := a.Spec.NodeName, v.accessBy(a)
	switch {
	case a.DeletionTimestamp != nil:
		return v.reportDetach(a)
	case a.Name != v.attachmentKey(node).Name:
		return fmt.Sprintf("VolumeAttachment %s, which Shepherd did not create, attaches it to node %s. Delete it when that node no longer uses the volume", a.Name, node)
	case !v.attachRequired() && !a.Status.Attached && len(a.Finalizers) == 0:
		v.plan.add((&change{}).remove(a)) // the CSIDriver came after the pod, and there is no attacher
		return ""
	case v.recordTaint(access):
		return ""
	case len(v.activeOn(node)) > 0:
		v.reportAttach(a)
		return usedOn(node)
	}
	return v.withdraw(access)
}

// waitingNodes returns a user for each node that needs the volume and does not have it. A pod that
// already runs comes first: its attachment was deleted, or it is older than grants. Then ready nodes, then older pods.
func (v *csiVolume) waitingNodes() (waiting []volumeUser) {
	pending := func(u volumeUser) bool { return u.pod.Status.Phase != corev1.PodRunning }
	unready := func(u volumeUser) bool { return nodeReady(v.node(u.pod.Spec.NodeName)) != corev1.ConditionTrue }
	order := func(a, b volumeUser) int {
		return cmp.Or(falseFirst(pending(a), pending(b)), falseFirst(unready(a), unready(b)), a.pod.CreationTimestamp.Compare(b.pod.CreationTimestamp.Time))
	}
	for _, node := range slices.Sorted(maps.Keys(v.usersOn)) {
		if users := v.activeOn(node); len(users) > 0 && !v.isGivenTo(node) && v.node(node) != nil && v.node(node).DeletionTimestamp == nil {
			waiting = append(waiting, slices.MinFunc(users, order))
		}
	}
	slices.SortStableFunc(waiting, order)
	return waiting
}

// unknownUser describes a ready node that uses the volume with neither an attachment nor an active
// pod, as after a restore or a manual deletion of the attachment. Fenced pods that have stopped do
// not count: the node may be back from a fenced detach, and unable to unmount a disk that it lost.
func (v *csiVolume) unknownUser() string {
	for _, node := range find[*corev1.Node](v.world, index.OfCSIVolume(resNodes, v.name)) {
		running := slices.ContainsFunc(v.usersOn[node.Name], func(u volumeUser) bool { return hasRunningContainer(u.pod) })
		if nodeReady(node) == corev1.ConditionTrue && len(v.activeOn(node.Name)) == 0 && (running || !v.attachRequired() || len(fencedUsers(node, v.name)) == 0) {
			return fmt.Sprintf("node %s still has it mounted for a deleted pod. Check the CSI driver there; after a restore, run sheepctl cluster confirm-restore", node.Name)
		}
	}
	return ""
}

func (v *csiVolume) attach(u volumeUser) *change {
	a := &storagev1.VolumeAttachment{
		ObjectMeta: metav1.ObjectMeta{Name: v.attachmentKey(u.pod.Spec.NodeName).Name, Annotations: map[string]string{index.AnnotationAttachedVolume: v.name}},
		Spec: storagev1.VolumeAttachmentSpec{Attacher: v.driver, NodeName: u.pod.Spec.NodeName,
			Source: storagev1.VolumeAttachmentSource{PersistentVolumeName: new(u.source.Name)}},
	}
	if epoch := v.view.Epoch(); epoch > 0 {
		a.Annotations[wire.AnnotationRestoreEpoch] = strconv.FormatUint(epoch, 10)
	}
	v.born(a)
	return (&change{}).same(u.pod).same(u.source).exists(v.node(a.Spec.NodeName)).create(a)
}
