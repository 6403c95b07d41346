package api

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"

	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
)

// allowsName reports whether the agent may write an object of that name. Its Node, Lease and
// CSINode must have the name of the node.
func (r agentRules) allowsName(name string) bool {
	switch r.info.groupResource().String() {
	case "nodes", "leases.coordination.k8s.io", "csinodes.storage.k8s.io":
		return name == r.node
	}
	return true
}

// checkObject returns why the agent must not store obj, or "". m is the metadata of obj, and old
// is the stored version, or nil for a create.
func (r agentRules) checkObject(old, obj runtime.Object, m metav1.Object) (reason string, err error) {
	if volume, ok := obj.(*corev1.PersistentVolume); ok {
		if !givesUpData(old, volume) {
			return "a node may only confirm that the data of a deleted volume was removed", nil
		}
		return "", nil
	}
	if reason := forbiddenTies(old, m, r.node); reason != "" {
		return reason, nil
	}
	if before, ok := old.(*corev1.Pod); ok && !maps.Equal(before.Annotations, m.GetAnnotations()) {
		return "a node may only write the status of its pods", nil
	}
	if before, ok := old.(*corev1.PersistentVolumeClaim); ok && !onlyExpands(before, obj.(*corev1.PersistentVolumeClaim)) {
		return "a node may only report the expansion of a claim: status.capacity, conditions and allocatedResourceStatuses", nil
	}
	switch obj := obj.(type) {
	case *corev1.Node:
		before, _ := old.(*corev1.Node)
		topology, err := topologyLabels(r.decoder, r.view, r.node)
		if err != nil {
			return "", err
		}
		if reason := forbiddenInNode(before, obj, topology); reason != "" {
			return reason, nil
		}
		return r.forbiddenKey(before, obj), nil
	case *corev1.Event:
		return r.forbiddenInEvent(obj)
	}
	return "", nil
}

// forbiddenInNode returns why an agent must not write its Node like this, or "". An
// agent writes the status, and when it creates the Node also its taints and most
// labels. All else belongs to the administrator and the controllers: labels that draw
// pods to the machine, a cordon, taints, the range of pod addresses, the confirmation
// of a restore. before is nil when the Node is created.
func forbiddenInNode(before, node *corev1.Node, topology []string) string {
	created := before == nil
	if created {
		before = &corev1.Node{Spec: corev1.NodeSpec{Taints: node.Spec.Taints, Unschedulable: node.Spec.Unschedulable}}
	}
	what := ""
	switch {
	case !apiequality.Semantic.DeepEqual(before.Spec, node.Spec):
		what = "spec"
	case !equalButReports(before.Annotations, node.Annotations):
		what = "annotations"
	case len(node.Annotations[resource.AnnotationTunnel]) > maxTunnel:
		return fmt.Sprintf("the annotation %s is too long: the limit is %d bytes", resource.AnnotationTunnel, maxTunnel)
	default:
		return forbiddenLabel(before.Labels, node, created, topology)
	}
	return "a node may not change its own " + what
}

// maxTunnel is the longest way to be reached, in bytes.
const maxTunnel = 128

const annotationCSINodeIDs = "csi.volume.kubernetes.io/nodeid"

// equalButReports compares the annotations of a Node, except those that its agent writes.
func equalButReports(a, b map[string]string) bool {
	a, b = maps.Clone(a), maps.Clone(b)
	for _, key := range []string{resource.AnnotationTunnel, resource.AnnotationFencedVolumes, annotationCSINodeIDs} {
		delete(a, key)
		delete(b, key)
	}
	return maps.Equal(a, b)
}

// forbiddenKey returns why an agent must not offer the WireGuard key of its Node, or "":
// with that of another node it would get what is sent to that one's pods.
func (r agentRules) forbiddenKey(before, node *corev1.Node) string {
	if before != nil && before.Annotations[resource.AnnotationTunnel] == node.Annotations[resource.AnnotationTunnel] {
		return ""
	}
	for _, key := range index.TunnelKeys(node) {
		for other := range r.index.Current().Find(key) {
			if other.Key.Name != node.Name {
				return "its WireGuard key belongs to node " + other.Key.Name
			}
		}
	}
	return ""
}

// forbiddenTies returns why an agent must not write these finalizers and owner
// references, or "". With them it could hold up the removal of namespaces and of whole
// applications. Only its Lease and CSINode may belong to its own Node, as in Kubernetes. old is nil
// when the object is created.
func forbiddenTies(old runtime.Object, obj metav1.Object, node string) string {
	before, ok := old.(metav1.Object)
	if !ok {
		before = &metav1.ObjectMeta{}
	}
	if !slices.Equal(before.GetFinalizers(), obj.GetFinalizers()) {
		return "a node may not change its own finalizers or those of objects that it writes"
	}
	_, lease := obj.(*coordinationv1.Lease)
	_, csiNode := obj.(*storagev1.CSINode)
	binds := func(ref metav1.OwnerReference) bool {
		return ref.APIVersion != "v1" || ref.Kind != "Node" || ref.Name != node || ptr.Deref(ref.BlockOwnerDeletion, false)
	}
	refs := obj.GetOwnerReferences()
	if !apiequality.Semantic.DeepEqual(before.GetOwnerReferences(), refs) && (!lease && !csiNode || slices.ContainsFunc(refs, binds)) {
		return "a node may not change its own ownerReferences or set another owner on objects that it writes"
	}
	return ""
}

// forbiddenLabel returns why an agent must not label its Node like this, or "": labels
// decide which pods come to a machine. An agent may always write the labels that
// describe the machine (wire.IsMachineLabel). When it creates the Node it may also write those
// of its configuration, except reserved ones (wire.IsReservedLabel). Later it may add, but not
// change, the topology labels of its CSI drivers.
func forbiddenLabel(before map[string]string, node *corev1.Node, created bool, topology []string) string {
	keys := slices.Sorted(maps.Keys(node.Labels))
	for key := range before {
		if _, ok := node.Labels[key]; !ok {
			keys = append(keys, key)
		}
	}
	for _, key := range keys {
		value, ok := node.Labels[key]
		old, had := before[key]
		switch {
		case ok == had && value == old:
		case key == corev1.LabelHostname && value != node.Name:
			return fmt.Sprintf("the label %s must equal the node name", key)
		case ok && wire.IsMachineLabel(key):
		case !had && slices.Contains(topology, key):
		case created && !wire.IsReservedLabel(key):
		default:
			command := fmt.Sprintf("%s=%s", key, value)
			if !ok {
				command = key + "-"
			}
			return fmt.Sprintf("a node may not change its label %s; an administrator can: sheepctl label --overwrite node %s %s", key, node.Name, command)
		}
	}
	return ""
}

// forbiddenInEvent returns why the agent of a node must not write this event, or "": it
// may report on its own node, the pods there, and the services whose addresses it should
// have, with itself as the source.
func (r agentRules) forbiddenInEvent(event *corev1.Event) (string, error) {
	about := event.InvolvedObject
	if event.Source.Host != r.node || event.ReportingInstance != "" && event.ReportingInstance != r.node {
		return "source.host of a node's event must be that node", nil
	}
	switch {
	case about.Kind == "Node" && about.Name == r.node:
		return "", nil
	case about.Kind == "Service":
		service, found, err := resource.Get[*corev1.Service](r.decoder, r.view, "services", event.Namespace, about.Name)
		if err != nil || found && service.UID == about.UID && service.Annotations[resource.AnnotationHolder] == r.node {
			return "", err
		}
		return "the Service's VIP belongs to another node", nil
	case about.Kind == "PersistentVolumeClaim" && r.index.NodeUses(r.node, claimKey(event.Namespace, about.Name)):
		return "", nil
	case about.Kind != "Pod":
		return "a node may only report events about itself, its pods, their claims, and Services whose VIPs it owns", nil
	}
	// If the pod is gone it may have been this node's: its last events come late.
	pod, found, err := resource.Get[*corev1.Pod](r.decoder, r.view, "pods", event.Namespace, about.Name)
	if err != nil || !found || pod.UID != about.UID || pod.Spec.NodeName == r.node {
		return "", err
	}
	return "the pod belongs to another node", nil
}

// Bounds of what an agent says of one object, in bytes as it is stored: everybody
// who lists the objects gets it, and all other agents follow the Nodes.
const (
	maxAgentReport    = 64 << 10  // beside what each container of a pod may need
	maxContainerState = 16 << 10  // it has the last words of two runs
	maxVolumeReport   = 128 << 10 // the volumes in use on a node, and their annotations
)

// maxNodeAddresses is how many addresses an agent may claim: no other machine can
// join with them.
const maxNodeAddresses = 16

// limitReport keeps what an agent reports within bounds, and from drawing to its
// node what is not meant for it: what is too much is a 413, and what it may not
// claim is left out.
func (r agentRules) limitReport(old, obj runtime.Object, warn func(...string)) error {
	m, err := meta.Accessor(obj)
	if err != nil {
		return apierrors.NewInternalError(err)
	}
	size, limit := 0, maxAgentReport
	switch o := obj.(type) {
	case *corev1.Node:
		if size = volumeReportSize(o); size > maxVolumeReport {
			limit = maxVolumeReport
			break
		}
		rest := *o
		rest.Status.VolumesInUse, rest.Status.VolumesAttached = nil, nil
		if size = rest.Status.Size(); old == nil {
			size = rest.Size()
		}
		err = r.limitNode(old, o, warn)
	case *corev1.Pod:
		size = o.Status.Size()
		limit += maxContainerState * (len(o.Spec.InitContainers) + len(o.Spec.Containers) + len(o.Spec.EphemeralContainers))
		err = r.limitPod(old, o, warn)
	case *corev1.Event:
		size, limit = o.Size(), maxAgentEvent
	case *coordinationv1.Lease:
		size = o.Size()
	case *storagev1.CSINode:
		size = o.Size()
	case *corev1.PersistentVolumeClaim:
		size = o.Status.Size()
	}
	if size > limit {
		return apierrors.NewRequestEntityTooLargeError(fmt.Sprintf("node %s reports %d bytes of %s %s, limit is %d", r.node, size, r.info.GVR.Resource, m.GetName(), limit))
	}
	return err
}

func volumeReportSize(node *corev1.Node) int {
	inUse := corev1.NodeStatus{VolumesInUse: node.Status.VolumesInUse}
	return inUse.Size() + len(node.Annotations[annotationCSINodeIDs]) + len(node.Annotations[resource.AnnotationFencedVolumes])
}

// limitPod leaves out addresses that are neither in the node's range nor its own:
// whoever uses a Service that the pod belongs to would be sent there. A pod that
// has ended stays so: it was replaced, and if it came back, a good one of another
// node would have to go.
func (r agentRules) limitPod(old runtime.Object, pod *corev1.Pod, warn func(...string)) error {
	before, _ := old.(*corev1.Pod)
	if before != nil && (before.Status.Phase == corev1.PodSucceeded || before.Status.Phase == corev1.PodFailed) && pod.Status.Phase != before.Status.Phase {
		warn(fmt.Sprintf("pod %s/%s: phase %s is terminal", pod.Namespace, pod.Name, before.Status.Phase))
		pod.Status.Phase = before.Status.Phase
	}
	if before != nil && before.Status.PodIP == pod.Status.PodIP && slices.Equal(before.Status.PodIPs, pod.Status.PodIPs) {
		return nil
	}
	node, _, err := resource.Get[*corev1.Node](r.decoder, r.view, "nodes", "", r.node)
	if err != nil {
		return err
	}
	foreign := func(address string) bool {
		if address == "" || node != nil && hasAddress(node, address) {
			return false
		}
		warn(fmt.Sprintf("pod %s/%s: ignoring IP %s: it does not belong to node %s", pod.Namespace, pod.Name, address, r.node))
		return true
	}
	if foreign(pod.Status.PodIP) {
		pod.Status.PodIP = ""
	}
	pod.Status.PodIPs = slices.DeleteFunc(pod.Status.PodIPs, func(ip corev1.PodIP) bool { return foreign(ip.IP) })
	return nil
}

// hasAddress says whether the address is the node's, or one that its pods get.
func hasAddress(node *corev1.Node, address string) bool {
	if slices.ContainsFunc(node.Status.Addresses, func(a corev1.NodeAddress) bool { return a.Address == address }) {
		return true
	}
	ip, err := netip.ParseAddr(address)
	return err == nil && slices.ContainsFunc(node.Spec.PodCIDRs, func(cidr string) bool {
		prefix, err := netip.ParsePrefix(cidr)
		return err == nil && prefix.Contains(ip)
	})
}

// limitNode counts the size that an agent reports up to what was accepted, and
// leaves out an address that another live node has until that node gives it up.
func (r agentRules) limitNode(old runtime.Object, node *corev1.Node, warn func(...string)) error {
	if old != nil && r.info.Subresource != "status" {
		return nil
	}
	before, _ := old.(*corev1.Node)
	if err := resource.LimitCapacity(before, node); err != nil {
		return fmt.Errorf("node %s: %w", node.Name, err)
	}
	if more := len(node.Status.Addresses) - maxNodeAddresses; more > 0 {
		warn(fmt.Sprintf("node %s: ignoring %d addresses, the limit is %d", node.Name, more, maxNodeAddresses))
		node.Status.Addresses = node.Status.Addresses[:maxNodeAddresses]
	}
	var known []corev1.NodeAddress
	node.Status.VolumesAttached = nil // only the controller writes it
	if before != nil {
		known, node.Status.VolumesAttached = before.Status.Addresses, slices.Clone(before.Status.VolumesAttached)
	}
	var err error
	node.Status.Addresses = slices.DeleteFunc(node.Status.Addresses, func(a corev1.NodeAddress) bool {
		if err != nil || slices.Contains(known, a) {
			return false
		}
		var holder string
		if holder, err = r.addressHolder(node.Name, a.Address); holder != "" {
			warn(fmt.Sprintf("node %s: ignoring address %s: it is in use by Ready node %s", node.Name, a.Address, holder))
		}
		return holder != ""
	})
	return err
}

// addressHolder is the other node that is ready and has the address, or "".
// Loopback addresses, and texts that are no address, belong to nobody and are allowed.
func (r agentRules) addressHolder(name, address string) (string, error) {
	if ip, err := netip.ParseAddr(address); err != nil || ip.IsLoopback() {
		return "", nil
	}
	for o := range r.index.Current().Find(index.Address("nodes", address)) {
		obj, err := r.decoder.Decode(o)
		if err != nil {
			return "", err
		}
		node := obj.(*corev1.Node)
		ready := slices.ContainsFunc(node.Status.Conditions, func(c corev1.NodeCondition) bool {
			return c.Type == corev1.NodeReady && c.Status == corev1.ConditionTrue
		})
		if node.Name != name && ready {
			return node.Name, nil
		}
	}
	return "", nil
}
