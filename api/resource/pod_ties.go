package resource

import (
	"cmp"
	"errors"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/volume/replica"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/poddata"
	"github.com/shepherd-project/shepherd/fsm"
)

// Ties are the reasons why a pod is not interchangeable with a new pod on another node. They are
// the one rule for everything that copies, moves or evicts pods without being asked.
//
// Such an action follows from a guess: that a node is gone, or broken, or that the pod is as good
// elsewhere. A wrong guess must cost no data. So no copy starts beside a pod with NoCopy, and a pod
// with Keep is never deleted in favour of a newer one. An emptyDir gives only Keep to one of several
// replicas, because they are declared to be interchangeable. Data that outlives its pod gives both: a copy
// would serve without it, and accept writes that the original never gets.
//
// Ties follow from what a pod declares, and from the plain facts that its agent reports (package poddata). The
// report that an emptyDir has no files may be outdated. So it permits a copy, and changes neither Keep nor Linger.
type Ties struct {
	// NoCopy says why no copy may run while the pod may, or is "".
	NoCopy string
	// NoEarlyCopy says why a copy may not stand in while the pod's node is lost, or is "". The copy's writes
	// would be deleted when the node returns. A drain may still copy the pod, because it keeps the copy.
	NoEarlyCopy string
	// Keep says why a copy is not as good as the pod, or is "".
	Keep string
	// Linger says why the pod is evicted from a node that is down no sooner than in Kubernetes, or is "".
	Linger string
	// Stay says why the pod is not evicted from a node that is down, or is "".
	Stay string
	// Once says why the pod's successor needs proof that the pod has ended, or is "".
	Once string

	// Disposable says that the user has given up what the pod has in emptyDir, ephemeral and hostPath volumes.
	Disposable bool
	// Local says that the pod's data outlives it on one node: in a local volume, or in a hostPath that it writes.
	Local bool
	// DataNode is the node on which the pod's predecessors have left the data of its HostPath, or "". See DataNodes.
	DataNode string
	// HostPath is a hostPath that may hold data, or "".
	HostPath string
	// Device is a hostPath without data that another node may lack, or "".
	Device string
	// OwnData is the name of a volume that ends with the pod, and may hold data. It may be "".
	OwnData string
	// Written is such a volume that is not reported as empty, or "".
	Written string
}

// OnceForCronJob is the Once of a pod whose Job ForbidsOverlap.
const OnceForCronJob = "its CronJob forbids concurrent runs"

// annotationSafeToEvict on a pod is how charts tell the cluster autoscaler to keep it ("false"), or that
// its local data is disposable ("true").
const annotationSafeToEvict = "cluster-autoscaler.kubernetes.io/safe-to-evict"

// ClaimLookup returns a claim in a pod's namespace, and its volume. Each is nil if it does not exist.
type ClaimLookup func(name string) (*corev1.PersistentVolumeClaim, *corev1.PersistentVolume)

// PodFacts is what a pod's ties depend on, besides the pod. The zero value leaves all of that out.
type PodFacts struct {
	// Movable says that its Deployment has wire.AnnotationRebalance "true".
	Movable bool
	// Only says that its workload wants one replica, and Several that it wants more. Both are false if that is unknown.
	Only, Several bool
	// DataNodes is the record of its workload.
	DataNodes DataNodes
	// Claim finds its claims. If Claim is nil, they are left out.
	Claim ClaimLookup
	// Shares reports whether a ReadWriteOnce claim has writers on several nodes; see SharesClaim. It may be nil.
	Shares func(claim string) bool
	// StaleReports says that its agent does not keep the reports on its volumes up to date.
	StaleReports bool
}

// OwnTies returns the ties that the pod shows without its claims and owners. It is for clients.
func OwnTies(pod *corev1.Pod) Ties { return TiesWith(pod, PodFacts{}) }

// TiesWith returns the ties of a pod, without those that the policies of its owners add.
func TiesWith(pod *corev1.Pod, facts PodFacts) Ties {
	facts.Movable = facts.Movable || isMovable(pod)
	b := tiesBuilder{pod: pod, facts: facts}
	b.Disposable = facts.Movable || pod.Annotations[annotationSafeToEvict] == "true"
	if pod.Annotations[annotationSafeToEvict] == "false" || pod.Annotations[wire.AnnotationRebalance] == "false" {
		b.Keep = "it has asked to stay"
	}
	if FenceAfter(pod) > 0 {
		b.NoCopy = "it is fenced"
	}
	if !facts.Movable && usesNodeAddress(&pod.Spec) {
		b.Keep = "clients reach it at its node's address"
	}
	for i := range pod.Spec.Volumes {
		volume := &pod.Spec.Volumes[i]
		if volume.PersistentVolumeClaim == nil {
			b.addInline(volume)
		} else if facts.Claim != nil {
			b.addClaim(volume)
		}
	}
	b.addUniqueness()
	return b.Ties
}

// TiesOf returns all ties of a pod. After an error, they forbid everything.
func TiesOf(d *Decoder, v *fsm.View, pod *corev1.Pod) (Ties, error) {
	owners, err := ownersOf(d, v, pod)
	facts := PodFacts{Movable: owners.deployment != nil && isMovable(owners.deployment), Only: owners.single, Several: owners.several}
	if owners.workload != nil {
		facts.DataNodes = DataNodesOf(owners.workload)
	}
	facts.Claim = func(name string) (*corev1.PersistentVolumeClaim, *corev1.PersistentVolume) {
		claim, volume, lookupErr := claimAndVolume(d, v, pod.Namespace, name)
		err = errors.Join(err, lookupErr)
		return claim, volume
	}
	if pod.Spec.NodeName != "" && slices.ContainsFunc(pod.Spec.Volumes, dependsOnNode) {
		node, found, nodeErr := Get[*corev1.Node](d, v, nodeKind.GroupResource(), "", pod.Spec.NodeName)
		err = errors.Join(err, nodeErr)
		facts.StaleReports = !found || !poddata.IsReportedBy(node)
		facts.Shares = func(claim string) bool { return found && SharedAtLoss(node, pod, claim) }
	}
	t := TiesWith(pod, facts)
	if err != nil {
		const unknown = "its owners or volumes cannot be read"
		return Ties{NoCopy: unknown, NoEarlyCopy: unknown, Keep: unknown, Stay: unknown, Once: unknown}, err
	}
	t.addOwners(owners)
	return t, nil
}

// dependsOnNode reports whether the Node may say something about the volume's ties.
func dependsOnNode(v corev1.Volume) bool {
	return v.EmptyDir != nil || v.HostPath != nil || v.PersistentVolumeClaim != nil
}

func claimAndVolume(d *Decoder, v *fsm.View, namespace, name string) (*corev1.PersistentVolumeClaim, *corev1.PersistentVolume, error) {
	claim, found, err := Get[*corev1.PersistentVolumeClaim](d, v, persistentVolumeClaimKind.GroupResource(), namespace, name)
	if !found {
		return nil, nil, err
	}
	volume, found, err := Get[*corev1.PersistentVolume](d, v, persistentVolumeKind.GroupResource(), "", claim.Spec.VolumeName)
	if !found {
		return claim, nil, err
	}
	return claim, volume, nil
}

// isMovable reports whether the user has declared that the pods need nothing of their present nodes.
func isMovable(obj metav1.Object) bool {
	return obj.GetAnnotations()[wire.AnnotationRebalance] == "true"
}

func (t *Ties) addOwners(o podOwners) {
	t.NoCopy = cmp.Or(t.NoCopy, o.noCopy)
	if o.deployment != nil && o.deployment.Annotations[wire.AnnotationRebalance] == "false" {
		t.Keep = cmp.Or(t.Keep, "its Deployment has asked it to stay")
	}
	if o.forbidsOverlap {
		t.Once = OnceForCronJob
	}
}

// tiesBuilder collects the ties of one pod.
type tiesBuilder struct {
	Ties
	pod   *corev1.Pod
	facts PodFacts
}

// addUniqueness adds what follows if no other pod has the same data. It comes after the volumes.
func (b *tiesBuilder) addUniqueness() {
	if b.facts.Only && b.Written != "" {
		b.NoEarlyCopy = "it is the only replica, and a copy would lack the data of its volume " + b.Written
	}
	owner := metav1.GetControllerOfNoCopy(b.pod)
	unique := b.facts.Only || InStatefulSet(b.pod)
	switch {
	case FenceAfter(b.pod) > 0: // it has asked for a replacement
	case owner == nil:
		b.Linger = "no controller would replace it"
	case unique && b.OwnData != "":
		b.Linger = "the data of its volume " + cmp.Or(b.Written, b.OwnData) + " would be lost"
	}
	if unique && b.Stay != "" {
		b.DataNode = b.facts.DataNodes[DataNodeKey(b.pod)]
	}
}

// addInline adds a volume that is not a persistent claim.
func (b *tiesBuilder) addInline(s *corev1.Volume) {
	writableCSI := s.CSI != nil && !ptr.Deref(s.CSI.ReadOnly, false)
	hasOwnClaim := s.Ephemeral != nil && s.Ephemeral.VolumeClaimTemplate != nil
	exclusiveClaim := hasOwnClaim && singleWriter(s.Ephemeral.VolumeClaimTemplate.Spec.AccessModes)
	if writableCSI || exclusiveClaim {
		b.NoCopy = "its volume " + s.Name + " allows a single writer"
	}
	switch {
	case b.Disposable:
	case s.HostPath != nil:
		b.addHostPath(s, s.HostPath)
	case poddata.MayHoldData(&b.pod.Spec, s) || s.Ephemeral != nil || writableCSI:
		b.OwnData = s.Name
		if !b.isReportedEmpty(s) {
			b.Written = s.Name
		}
		b.Keep = "the data of its volume " + cmp.Or(b.Written, s.Name) + " would be lost"
	}
}

func (b *tiesBuilder) isReportedEmpty(s *corev1.Volume) bool {
	return !b.facts.StaleReports && poddata.Reported(&b.pod.Status, s.Name) == corev1.ConditionFalse
}

// addHostPath adds a volume that is a hostPath, or the claim of one.
func (b *tiesBuilder) addHostPath(s *corev1.Volume, source *corev1.HostPathVolumeSource) {
	why := "its hostPath " + source.Path + " stays on its node"
	writes := mayWrite(b.pod, s)
	switch kind := poddata.KindOf(source); {
	case kind == poddata.Common:
		if writes {
			b.Keep = cmp.Or(b.Keep, why)
		}
	case kind == poddata.Device || b.isReportedEmpty(s):
		b.Device = source.Path
		b.NoCopy = cmp.Or(b.NoCopy, why)
		b.Keep = cmp.Or(b.Keep, why)
	case writes && FenceAfter(b.pod) == 0: // a fenced pod has asked for a successor on another node
		b.Local = true
		b.HostPath = source.Path
		b.Stay, b.NoCopy, b.Keep = why, why, why
	case b.Stay == "": // the directory may be empty on the next node, even if the pod only reads it
		b.HostPath = source.Path
		b.NoCopy, b.Keep = why, why
	}
}

// addClaim looks at the volume too: nothing enforces ReadWriteMany, so a directory of one node may have it.
func (b *tiesBuilder) addClaim(s *corev1.Volume) {
	name := wire.VolumeClaim(b.pod, s)
	claim, volume := b.facts.Claim(name)
	if claim == nil {
		b.NoCopy = "its claim " + name + " does not exist"
		return
	}
	shared := b.facts.Several && MayBeShared(claim, volume) && b.facts.Shares != nil && b.facts.Shares(name)
	if singleWriter(claim.Spec.AccessModes) && !shared {
		b.NoCopy = "its claim " + name + " allows a single writer"
		if NeedsEndOfWriter(claim, volume) && !s.PersistentVolumeClaim.ReadOnly {
			b.Once = b.NoCopy
		}
	}
	switch {
	case volume == nil:
		b.NoCopy = "its claim " + name + " has no volume"
	case replica.Is(volume):
		b.NoCopy = "the volume of its claim " + name + " allows a single writer"
		b.Keep = b.NoCopy
	case volume.Spec.Local != nil || NodeOfVolume(volume) != "":
		b.Local = true
		b.NoCopy = "the volume of its claim " + name + " stays on its node"
		b.Keep = b.NoCopy
	case volume.Spec.HostPath != nil && !b.Disposable:
		b.addHostPath(s, volume.Spec.HostPath)
	}
}

func usesNodeAddress(spec *corev1.PodSpec) bool {
	return spec.HostNetwork || anyContainer(spec, func(c corev1.Container) bool {
		return slices.ContainsFunc(c.Ports, func(p corev1.ContainerPort) bool { return p.HostPort != 0 })
	})
}

// mayWrite reports whether a container has the volume as a writable mount, or as a device.
func mayWrite(pod *corev1.Pod, volume *corev1.Volume) bool {
	if claim := volume.PersistentVolumeClaim; claim != nil && claim.ReadOnly {
		return false
	}
	return anyContainer(&pod.Spec, func(c corev1.Container) bool {
		mounted := slices.ContainsFunc(c.VolumeMounts, func(m corev1.VolumeMount) bool { return m.Name == volume.Name && !m.ReadOnly })
		return mounted || slices.ContainsFunc(c.VolumeDevices, func(d corev1.VolumeDevice) bool { return d.Name == volume.Name })
	})
}

func anyContainer(spec *corev1.PodSpec, match func(corev1.Container) bool) bool {
	return slices.ContainsFunc(spec.InitContainers, match) || slices.ContainsFunc(spec.Containers, match)
}
