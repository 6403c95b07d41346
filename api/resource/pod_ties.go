package resource

import (
	"path"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/replica"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/fsm"
)

// Ties are the reasons why a pod is not interchangeable with a new pod on another node. They are
// the one rule for everything that copies or moves pods without being asked.
//
// Such an action follows from a guess: that a node is gone, or broken, or that the pod is as good
// elsewhere. A wrong guess must cost no data. So no copy starts beside a pod with NoCopy, and a pod
// with Keep is never deleted in favour of a newer one. An emptyDir gives only Keep, because every pod
// begins with an empty one. Data that outlives its pod gives both: a copy would serve without it,
// and accept writes that the original never gets.
type Ties struct {
	// NoCopy says why no copy may run while the pod may, or is "".
	NoCopy string
	// Keep says why a copy is not as good as the pod, or is "".
	Keep string
	// HostPath is a hostPath that may hold data, or "". Unlike a local volume, it does not
	// bring the pod's successor to the same node.
	HostPath string
}

// annotationSafeToEvict "false" on a pod is how charts keep it from the cluster autoscaler.
const annotationSafeToEvict = "cluster-autoscaler.kubernetes.io/safe-to-evict"

// systemPaths are on every node, and hold no application's data.
var systemPaths = []string{"/etc/localtime", "/etc/timezone", "/usr/share/zoneinfo", "/etc/ssl/certs", "/usr/share/ca-certificates",
	"/etc/pki/ca-trust", "/etc/machine-id", "/etc/os-release", "/lib/modules", "/proc", "/sys"}

// OwnTies returns the ties that the pod shows without its claims and owners. It is for clients.
func OwnTies(pod *corev1.Pod) Ties { return ownTies(pod, disposable(pod)) }

// TiesOf returns all ties of a pod. After an error, they forbid everything.
func TiesOf(d *Decoder, v *fsm.View, pod *corev1.Pod) (Ties, error) {
	const unknown = "its owners or volumes cannot be read"
	deployment, noCopy, err := ownerTie(d, v, pod)
	if err != nil {
		return Ties{NoCopy: unknown, Keep: unknown}, err
	}
	waived := disposable(pod) || deployment != nil && disposable(deployment)
	t := ownTies(pod, waived)
	if noCopy != "" {
		t.NoCopy = noCopy
	}
	if deployment != nil && deployment.Annotations[wire.AnnotationRebalance] == "false" {
		t.Keep = "its Deployment has asked it to stay"
	}
	for _, name := range wire.PersistentClaims(pod) { // ownTies has the ephemeral ones
		if err := t.addClaim(d, v, pod.Namespace, name, waived); err != nil {
			return Ties{NoCopy: unknown, Keep: unknown}, err
		}
	}
	return t, nil
}

// disposable reports whether the user has declared that the pods need nothing of their present nodes.
func disposable(obj metav1.Object) bool {
	return obj.GetAnnotations()[wire.AnnotationRebalance] == "true"
}

func ownTies(pod *corev1.Pod, waived bool) (t Ties) {
	if pod.Annotations[annotationSafeToEvict] == "false" || pod.Annotations[wire.AnnotationRebalance] == "false" {
		t.Keep = "it has asked to stay"
	}
	if FenceAfter(pod) > 0 {
		t.NoCopy = "it is fenced"
	}
	if !waived && usesNodeAddress(&pod.Spec) {
		t.Keep = "clients reach it at its node's address"
	}
	for i := range pod.Spec.Volumes {
		s := &pod.Spec.Volumes[i]
		writableCSI := s.CSI != nil && !ptr.Deref(s.CSI.ReadOnly, false)
		hasOwnClaim := s.Ephemeral != nil && s.Ephemeral.VolumeClaimTemplate != nil
		exclusiveClaim := hasOwnClaim && singleWriter(s.Ephemeral.VolumeClaimTemplate.Spec.AccessModes)
		if writableCSI || exclusiveClaim {
			t.NoCopy = "its volume " + s.Name + " allows a single writer"
		}
		switch {
		case waived:
		case s.HostPath != nil && !readsSystemPath(&pod.Spec, s):
			t.addHostPath(s.HostPath.Path)
		case s.EmptyDir != nil || s.Ephemeral != nil || writableCSI:
			t.Keep = "the data of its volume " + s.Name + " would be lost"
		}
	}
	return t
}

func (t *Ties) addHostPath(hostPath string) {
	why := "its hostPath " + hostPath + " stays on its node"
	*t = Ties{NoCopy: why, Keep: why, HostPath: hostPath}
}

// addClaim looks at the volume too: nothing enforces ReadWriteMany, so a directory of one node may have it.
func (t *Ties) addClaim(d *Decoder, v *fsm.View, namespace, name string, waived bool) error {
	claim, found, err := Get[*corev1.PersistentVolumeClaim](d, v, persistentVolumeClaimKind.GroupResource(), namespace, name)
	if !found {
		t.NoCopy = "its claim " + name + " does not exist"
		return err
	}
	if singleWriter(claim.Spec.AccessModes) {
		t.NoCopy = "its claim " + name + " allows a single writer"
	}
	volume, found, err := Get[*corev1.PersistentVolume](d, v, persistentVolumeKind.GroupResource(), "", claim.Spec.VolumeName)
	switch {
	case !found:
		t.NoCopy = "its claim " + name + " has no volume"
	case replica.Is(volume):
		t.NoCopy = "the volume of its claim " + name + " allows a single writer"
		t.Keep = t.NoCopy
	case volume.Spec.Local != nil || NodeOfVolume(volume) != "":
		t.NoCopy = "the volume of its claim " + name + " stays on its node"
		t.Keep = t.NoCopy
	case volume.Spec.HostPath != nil && !waived:
		t.addHostPath(volume.Spec.HostPath.Path)
	}
	return err
}

func singleWriter(modes []corev1.PersistentVolumeAccessMode) bool {
	return !slices.Contains(modes, corev1.ReadWriteMany) &&
		(slices.Contains(modes, corev1.ReadWriteOnce) || slices.Contains(modes, corev1.ReadWriteOncePod))
}

func usesNodeAddress(spec *corev1.PodSpec) bool {
	return spec.HostNetwork || anyContainer(spec, func(c corev1.Container) bool {
		return slices.ContainsFunc(c.Ports, func(p corev1.ContainerPort) bool { return p.HostPort != 0 })
	})
}

// readsSystemPath reports whether a hostPath volume is in one of the systemPaths, and has only
// read-only mounts. Any other directory may be empty on the next node, even if the pod only reads it.
func readsSystemPath(spec *corev1.PodSpec, volume *corev1.Volume) bool {
	contains := func(dir string) bool { return strings.HasPrefix(path.Clean(volume.HostPath.Path)+"/", dir+"/") }
	return slices.ContainsFunc(systemPaths, contains) && !anyContainer(spec, func(c corev1.Container) bool {
		return slices.ContainsFunc(c.VolumeMounts, func(m corev1.VolumeMount) bool { return m.Name == volume.Name && !m.ReadOnly })
	})
}

func anyContainer(spec *corev1.PodSpec, match func(corev1.Container) bool) bool {
	return slices.ContainsFunc(spec.InitContainers, match) || slices.ContainsFunc(spec.Containers, match)
}

// ownerTie returns the pod's Deployment or nil, and says why its owners allow no copy.
func ownerTie(d *Decoder, v *fsm.View, pod *corev1.Pod) (deployment *appsv1.Deployment, noCopy string, err error) {
	const named = "its template names its node"
	controller, found, err := liveController[*corev1.ReplicationController](d, v, replicationControllerKind, pod)
	if err != nil || found && controller.Spec.Template != nil && controller.Spec.Template.Spec.NodeName != "" {
		return nil, named, err
	}
	set, found, err := liveController[*appsv1.ReplicaSet](d, v, replicaSetKind, pod)
	if !found {
		return nil, "", err
	}
	deployment, found, err = liveController[*appsv1.Deployment](d, v, deploymentKind, set)
	switch ref := metav1.GetControllerOfNoCopy(set); {
	case set.Spec.Template.Spec.NodeName != "":
		noCopy = named
	case found && !allowsSurge(deployment):
		noCopy = "its Deployment allows no surge"
	case !found && ref != nil:
		noCopy = "its " + ref.Kind + " may allow no surge"
	}
	return deployment, noCopy, err
}

// liveController returns the controller of an object, if it is of that kind and not being deleted.
func liveController[T *corev1.ReplicationController | *appsv1.ReplicaSet | *appsv1.Deployment](d *Decoder, v *fsm.View, k *Kind, obj metav1.Object) (owner T, found bool, err error) {
	ref := metav1.GetControllerOfNoCopy(obj)
	if ref == nil {
		return nil, false, nil
	}
	stored := v.Get(k.Key(obj.GetNamespace(), ref.Name))
	if stored == nil || stored.UID != string(ref.UID) || stored.Deleting {
		return nil, false, nil
	}
	decoded, err := d.Decode(stored)
	owner, found = any(decoded).(T)
	return owner, found, err
}

func allowsSurge(d *appsv1.Deployment) bool {
	replicas, rolling := int(ptr.Deref(d.Spec.Replicas, 1)), d.Spec.Strategy.RollingUpdate
	if replicas == 0 || d.Spec.Strategy.Type == appsv1.RecreateDeploymentStrategyType {
		return false
	}
	if rolling == nil || rolling.MaxSurge == nil {
		return true // the default is 25%, rounded up
	}
	surge, err := intstr.GetScaledValueFromIntOrPercent(rolling.MaxSurge, replicas, true)
	return err == nil && surge > 0
}
