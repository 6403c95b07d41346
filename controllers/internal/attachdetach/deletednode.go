package attachdetach

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/nodeutil"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/volumeutil"
)

// annotationOutOfService on a VolumeAttachment, or on a PersistentVolume with a volumeutil.MountGrant, names
// its node while that has the out-of-service taint. Unlike the taint, it outlives the Node.
const annotationOutOfService = "shepherd.io/out-of-service-node"

func hasOutOfServiceTaint(node *corev1.Node) bool {
	return slices.ContainsFunc(node.Spec.Taints, func(t corev1.Taint) bool { return t.Key == corev1.TaintNodeOutOfService })
}

func (a nodeAccess) declaredOff() bool {
	return a.storedIn.GetAnnotations()[annotationOutOfService] == a.node
}

// outlivesNode reports whether the access stays when its Node is deleted. That revokes the
// machine's heartbeats, so their absence does not show that it has stopped writing.
func (v *csiVolume) outlivesNode(a nodeAccess) bool { return !a.cutsOff && v.singleNode() }

// recordTaint brings annotationOutOfService up to date, and reports whether that takes a command.
func (v *csiVolume) recordTaint(a nodeAccess) bool {
	node := v.Node(a.node)
	if node == nil || !v.outlivesNode(a) || hasOutOfServiceTaint(node) == a.declaredOff() {
		return false
	}
	annotations := map[string]string{}
	maps.Copy(annotations, a.storedIn.GetAnnotations())
	if annotations[annotationOutOfService] = a.node; a.declaredOff() {
		delete(annotations, annotationOutOfService)
	}
	updated := a.storedIn.DeepCopyObject().(plan.Object)
	updated.SetAnnotations(annotations)
	v.plan.Add((&plan.Change{}).IfUnchanged(node).Update(a.storedIn, updated))
	return true
}

// releaseCommand is what an administrator runs to take the volume from a machine that is off.
func (v *csiVolume) releaseCommand(node string) string {
	if v.Node(node) != nil {
		return nodeutil.OutOfServiceCommand(node)
	}
	var granted []string
	for _, source := range v.sources {
		if volumeutil.GrantOf(source).Node() == node {
			granted = append(granted, source.Name)
		}
	}
	if len(granted) > 0 {
		return fmt.Sprintf("sheepctl annotate pv %s %s-", strings.Join(granted, " "), wire.AnnotationMountGrant)
	}
	return "sheepctl delete volumeattachment " + v.attachmentKey(node).Name
}
