package resource

import (
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/shepherd-project/shepherd/api/resource/internal/servicespec"
	"github.com/shepherd-project/shepherd/fsm"
)

// A reservation is a key that is created and deleted in the same command as its owner, so two objects
// can never have the same IP, port or CIDR. Its UID is the owner's, and its data is the owner's key.

// Names of reservations: what is reserved follows the prefix.
const (
	ClusterIPPrefix = "clusterip/"
	NodePortPrefix  = "nodeport/"
	PodCIDRPrefix   = "podcidr/"
)

func reservation(name string) fsm.Key { return fsm.Key{Resource: fsm.ReservationResource, Name: name} }

// ClusterIPKey is the reservation of a Service's address.
func ClusterIPKey(ip string) fsm.Key { return reservation(ClusterIPPrefix + ip) }

// NodePortKey is the reservation of a port on every node, for all protocols.
func NodePortKey(port int32) fsm.Key { return reservation(NodePortPrefix + strconv.Itoa(int(port))) }

// PodCIDRKey is the reservation of a node's pod CIDR. It has no second slash: "podcidr/10.42.3.0-24".
func PodCIDRKey(cidr string) fsm.Key {
	return reservation(PodCIDRPrefix + strings.ReplaceAll(cidr, "/", "-"))
}

// Reserve is the operation that takes a key for the object that owner and uid name.
func Reserve(key, owner fsm.Key, uid string) fsm.Op {
	return fsm.Op{Verb: fsm.Create, Key: key, UID: uid, Data: []byte(owner.String())}
}

// ServiceOf returns the Service that owns a reservation. It reports false for another owner, and for nil.
func ServiceOf(reservation *fsm.Object) (networkingv1.ParentReference, bool) {
	if reservation == nil {
		return networkingv1.ParentReference{}, false
	}
	owner, ok := strings.CutPrefix(string(reservation.Data), serviceKind.GroupResource()+"/")
	namespace, name, _ := strings.Cut(owner, "/")
	return networkingv1.ParentReference{Resource: serviceKind.Resource, Namespace: namespace, Name: name}, ok
}

// Reservations returns the keys that an object reserves, without duplicates.
func Reservations(obj runtime.Object) []fsm.Key {
	var keys []fsm.Key
	switch o := obj.(type) {
	case *corev1.Service:
		for _, ip := range ClusterIPs(o) {
			keys = append(keys, ClusterIPKey(ip))
		}
		for _, port := range nodePortsOf(&o.Spec) {
			if key := NodePortKey(port); !slices.Contains(keys, key) { // TCP and UDP may share a number
				keys = append(keys, key)
			}
		}
	case *networkingv1.IPAddress:
		if !IsServiceAddress(o) {
			keys = append(keys, ClusterIPKey(o.Name))
		}
	case *corev1.Node:
		for _, cidr := range append([]string{o.Spec.PodCIDR}, o.Spec.PodCIDRs...) {
			if key := PodCIDRKey(cidr); cidr != "" && !slices.Contains(keys, key) {
				keys = append(keys, key)
			}
		}
	}
	return keys
}

// ClusterIPs lists the cluster IPs of a Service, without duplicates.
func ClusterIPs(s *corev1.Service) []string {
	if s.Spec.Type == corev1.ServiceTypeExternalName {
		return nil
	}
	var ips []string
	for _, ip := range append([]string{s.Spec.ClusterIP}, s.Spec.ClusterIPs...) {
		if ip != "" && ip != corev1.ClusterIPNone && !slices.Contains(ips, ip) {
			ips = append(ips, ip)
		}
	}
	return ips
}

// nodePortsOf lists the ports that a Service has on every node.
func nodePortsOf(s *corev1.ServiceSpec) []int32 {
	if !servicespec.HasNodePorts(s) {
		return nil
	}
	var ports []int32
	for i := range s.Ports {
		ports = append(ports, s.Ports[i].NodePort)
	}
	return slices.DeleteFunc(append(ports, s.HealthCheckNodePort), func(port int32) bool { return port == 0 })
}
