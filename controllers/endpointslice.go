package controllers

import (
	"cmp"
	"fmt"
	"hash/fnv"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/apimachinery/pkg/util/rand"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/fsm"
)

// portGroup is endpoints whose pods use the same port numbers for the service's ports.
type portGroup struct {
	ports     []discoveryv1.EndpointPort
	endpoints []discoveryv1.Endpoint
}

// sliceFamily is all slices that belong together: those with the pods of one service,
// or with the peers of one policy selector.
type sliceFamily struct {
	namespace string
	name      string // the names of all slices begin with this
	seed      string // makes the names differ from those of other families
	labels    map[string]string
	owners    []metav1.OwnerReference
	// needs adds to a command the preconditions that a slice's content depends on.
	needs func(*change) *change
	// id returns the same text for the same endpoint.
	id func(*discoveryv1.Endpoint) string
}

// plan makes the slices say what the groups say. An endpoint stays in the slice that
// has it, so that only one slice changes when a pod comes or goes. If live is false no
// new slice is made.
func (f *sliceFamily) plan(w *world, groups map[string]*portGroup, current []*discoveryv1.EndpointSlice, live bool) []*change {
	used := map[string]bool{}
	var chain []*change
	for _, signature := range slices.Sorted(maps.Keys(groups)) {
		group := groups[signature]
		var mine []*discoveryv1.EndpointSlice
		for _, slice := range current {
			if slice.DeletionTimestamp == nil && portSignature(slice.Ports) == signature {
				mine = append(mine, slice)
			}
		}
		for i, endpoints := range f.distribute(group.endpoints, mine) {
			if i < len(mine) {
				if len(endpoints) > 0 || (i == 0 && len(group.endpoints) == 0) {
					used[mine[i].Name] = true
					chain = append(chain, f.update(mine[i], endpoints))
				}
				continue
			}
			if live {
				name := f.sliceName(w, signature, used)
				used[name] = true
				chain = append(chain, f.create(w, name, group.ports, endpoints))
			}
		}
	}
	for _, slice := range current {
		if !used[slice.Name] && slice.DeletionTimestamp == nil {
			chain = append(chain, f.needs(&change{}).delete(slice, w.now))
		}
	}
	return chain
}

// podSlices are the slices of a service with a selector.
func podSlices(service *corev1.Service) *sliceFamily {
	wanted := map[string]string{}
	for key, text := range service.Labels {
		wanted[key] = text
	}
	wanted[discoveryv1.LabelServiceName] = service.Name
	wanted[discoveryv1.LabelManagedBy] = sliceManager
	if service.Spec.ClusterIP == corev1.ClusterIPNone {
		wanted[corev1.IsHeadlessService] = ""
	}
	return &sliceFamily{
		namespace: service.Namespace, name: service.Name, seed: string(service.UID), labels: wanted, owners: serviceOwner(service),
		needs: func(c *change) *change { return c.live(service) },
		id: func(e *discoveryv1.Endpoint) string {
			if e.TargetRef == nil { // somebody else has changed the slice
				return ""
			}
			return e.TargetRef.Name + "\x00" + string(e.TargetRef.UID)
		},
	}
}

// groupEndpoints finds out, for each pod of the service, which port numbers it uses.
// There is at least one group, so that a service without pods gets an empty slice.
func groupEndpoints(service *corev1.Service, pods []*corev1.Pod, zone func(node string) string) map[string]*portGroup {
	groups := map[string]*portGroup{}
	for _, pod := range pods {
		if finished(pod) {
			continue
		}
		address, ok := podAddress(pod)
		if !ok {
			continue
		}
		ports := resolvePorts(service, pod)
		signature := portSignature(ports)
		if groups[signature] == nil {
			groups[signature] = &portGroup{ports: ports}
		}
		groups[signature].endpoints = append(groups[signature].endpoints, endpoint(service, pod, address, zone(pod.Spec.NodeName)))
	}
	if len(groups) == 0 {
		ports := resolvePorts(service, nil)
		groups[portSignature(ports)] = &portGroup{ports: ports}
	}
	return groups
}

// podAddress returns the pod's IPv4 address, if it has one.
func podAddress(pod *corev1.Pod) (string, bool) {
	if ip, ok := ipv4(pod.Status.PodIP); ok {
		return ip, true
	}
	for _, ip := range pod.Status.PodIPs {
		if address, ok := ipv4(ip.IP); ok {
			return address, true
		}
	}
	return "", false
}

func ipv4(text string) (string, bool) {
	ip, err := netip.ParseAddr(text)
	return text, err == nil && ip.Is4()
}

func endpoint(service *corev1.Service, pod *corev1.Pod, address, zone string) discoveryv1.Endpoint {
	serving, terminating := ready(pod), pod.DeletionTimestamp != nil
	isReady := service.Spec.PublishNotReadyAddresses || (serving && !terminating)
	e := discoveryv1.Endpoint{
		Addresses:  []string{address},
		Conditions: discoveryv1.EndpointConditions{Ready: &isReady, Serving: &serving, Terminating: &terminating},
		TargetRef:  &corev1.ObjectReference{Kind: "Pod", Namespace: pod.Namespace, Name: pod.Name, UID: pod.UID},
	}
	if pod.Spec.NodeName != "" {
		node := pod.Spec.NodeName
		e.NodeName = &node
	}
	if zone != "" {
		e.Zone = &zone
	}
	if pod.Spec.Hostname != "" && pod.Spec.Subdomain == service.Name {
		hostname := pod.Spec.Hostname
		e.Hostname = &hostname
	}
	return e
}

// resolvePorts returns the port numbers at which a pod serves the service. If the
// service names a port that the pod does not have, that port is left out. Without a pod
// (nil) only ports that are given as numbers are known.
func resolvePorts(service *corev1.Service, pod *corev1.Pod) []discoveryv1.EndpointPort {
	var ports []discoveryv1.EndpointPort
	for i := range service.Spec.Ports {
		port := &service.Spec.Ports[i]
		protocol := cmp.Or(port.Protocol, corev1.ProtocolTCP)
		number, ok := targetPort(port, protocol, pod)
		if !ok {
			continue
		}
		name := port.Name
		ports = append(ports, discoveryv1.EndpointPort{Name: &name, Protocol: &protocol, Port: &number, AppProtocol: port.AppProtocol})
	}
	slices.SortStableFunc(ports, func(a, b discoveryv1.EndpointPort) int { return cmp.Compare(*a.Name, *b.Name) })
	return ports
}

func targetPort(port *corev1.ServicePort, protocol corev1.Protocol, pod *corev1.Pod) (int32, bool) {
	if port.TargetPort.Type == intstr.Int {
		return cmp.Or(port.TargetPort.IntVal, port.Port), true
	}
	if port.TargetPort.StrVal == "" {
		return port.Port, true
	}
	if pod == nil {
		return 0, false
	}
	return containerPort(pod, port.TargetPort.StrVal, protocol)
}

// containerPort is the number of a named port of a pod, if it has one.
func containerPort(pod *corev1.Pod, name string, protocol corev1.Protocol) (int32, bool) {
	for _, containers := range [][]corev1.Container{pod.Spec.Containers, pod.Spec.InitContainers} {
		for i := range containers {
			for _, p := range containers[i].Ports {
				if p.Name == name && cmp.Or(p.Protocol, corev1.ProtocolTCP) == protocol {
					return p.ContainerPort, true
				}
			}
		}
	}
	return 0, false
}

// portSignature returns the same text for the same list of ports.
func portSignature(ports []discoveryv1.EndpointPort) string {
	parts := make([]string, len(ports))
	for i, p := range ports {
		parts[i] = fmt.Sprintf("%s/%s/%d/%s", ptr.Deref(p.Name, ""), ptr.Deref(p.Protocol, ""), ptr.Deref(p.Port, 0), ptr.Deref(p.AppProtocol, ""))
	}
	return strings.Join(parts, ",")
}

// distribute splits the endpoints into one list for each slice. An endpoint stays in
// its present slice. New ones fill free places, and the rest needs new slices. The
// first lists belong to the current slices, in their order. There is at least one list.
func (f *sliceFamily) distribute(endpoints []discoveryv1.Endpoint, current []*discoveryv1.EndpointSlice) [][]discoveryv1.Endpoint {
	at := map[string]int{}
	for i, slice := range current {
		for j := range slice.Endpoints {
			at[f.id(&slice.Endpoints[j])] = i
		}
	}
	lists := make([][]discoveryv1.Endpoint, max(len(current), 1))
	var homeless []discoveryv1.Endpoint
	for _, e := range endpoints {
		if i, ok := at[f.id(&e)]; ok && len(lists[i]) < index.SliceCapacity {
			lists[i] = append(lists[i], e)
		} else {
			homeless = append(homeless, e)
		}
	}
	for i := 0; len(homeless) > 0; i++ {
		if i == len(lists) {
			lists = append(lists, nil)
		}
		n := min(index.SliceCapacity-len(lists[i]), len(homeless))
		lists[i] = append(lists[i], homeless[:n]...)
		homeless = homeless[n:]
	}
	for _, l := range lists {
		slices.SortFunc(l, func(a, b discoveryv1.Endpoint) int { return cmp.Compare(f.id(&a), f.id(&b)) })
	}
	return lists
}

// sliceName returns a free name for a slice. It is computed from the family and the
// ports, so that a slice that is proposed twice is not made twice.
func (f *sliceFamily) sliceName(w *world, signature string, used map[string]bool) string {
	for i := 0; ; i++ {
		sum := fnv.New32a()
		sum.Write([]byte(f.seed + "/" + signature + "/" + strconv.Itoa(i)))
		name := f.name[:min(len(f.name), 50)] + "-" + rand.SafeEncodeString(strconv.FormatUint(uint64(sum.Sum32()), 10))
		if !used[name] && w.view.Get(fsm.Key{Resource: resEndpointSlices, Namespace: f.namespace, Name: name}) == nil {
			return name
		}
	}
}

func (f *sliceFamily) create(w *world, name string, ports []discoveryv1.EndpointPort, endpoints []discoveryv1.Endpoint) *change {
	slice := &discoveryv1.EndpointSlice{
		ObjectMeta:  metav1.ObjectMeta{Namespace: f.namespace, Name: name, GenerateName: f.name + "-", Labels: f.labels, OwnerReferences: f.owners},
		AddressType: discoveryv1.AddressTypeIPv4,
		Endpoints:   endpoints,
		Ports:       ports,
	}
	w.born(slice)
	return f.needs((&change{}).namespace(f.namespace)).create(slice)
}

// update plans the slice with these endpoints. The change is empty if the slice has
// them already.
func (f *sliceFamily) update(slice *discoveryv1.EndpointSlice, endpoints []discoveryv1.Endpoint) *change {
	updated := slice.DeepCopy()
	updated.Endpoints, updated.Labels, updated.OwnerReferences = endpoints, f.labels, f.owners
	c := &change{}
	if !sameBytes(slice, updated) {
		touch(updated)
		f.needs(c).update(slice, updated)
	}
	return c
}
