package controllers

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"sort"
	"strconv"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/fsm"
)

// systemNamespaces exist in every cluster.
var systemNamespaces = []string{"default", "kube-system", "kube-public", "kube-node-lease"}

const kubernetesService = "kubernetes"

// apiServers tells the controller what it publishes about the API servers. Any field may be zero.
type apiServers struct {
	// Addresses returns the HOST:PORT of each server, and of those that cannot serve clients.
	Addresses    func() (all, unfit []string)
	RootCA       func() string // in PEM; "" while it is unknown
	FrontProxyCA string        // in PEM
}

// serverInfo is what one pass has gathered from apiServers.
type serverInfo struct {
	servers, unfit       []string
	rootCA, frontProxyCA string
}

func (api apiServers) gather(_ context.Context, w *world) {
	var info serverInfo
	if api.Addresses != nil {
		info.servers, info.unfit = api.Addresses()
	}
	if api.RootCA != nil {
		info.rootCA, info.frontProxyCA = api.RootCA(), api.FrontProxyCA
	}
	w.gathered = info
}

// bootstrapController returns the controller of the built-in objects.
func bootstrapController(c *Config, api apiServers) controller {
	var poll func() string
	if api.Addresses != nil {
		poll = func() string { return fmt.Sprint(api.Addresses()) }
	}
	return controller{
		name:    "bootstrap",
		period:  c.NamespacePeriod,
		steady:  true,
		kinds:   []string{resNamespaces, resServiceAccounts, resConfigMaps, resServices, resEndpointSlices, resServiceCIDRs, resPriorityClasses, resRoles, fsm.ReservationResource},
		kicks:   kicksBootstrap,
		affects: affectsBootstrap,
		sweeps:  []string{resNamespaces},
		exempt:  true,
		always:  true,
		poll:    poll,
		gather:  api.gather,
		plan:    planBootstrap,
	}
}

// planBootstrap makes what every cluster has: the system's namespaces and PriorityClasses,
// what pods need in each namespace to use the API, what the nodes must know about the network of Services,
// and the Service default/kubernetes with the addresses of the API servers.
func planBootstrap(w *world) (*plan, error) {
	p, info := &plan{}, gatheredAs[serverInfo](w)
	if err := w.planAccounts(p, info.rootCA); err != nil {
		return nil, err
	}
	p.begin(serviceKey(metav1.NamespaceDefault, kubernetesService)) // every pass plans the rest
	for _, name := range systemNamespaces {
		if w.view.Get(fsm.Key{Resource: resNamespaces, Name: name}) != nil {
			continue
		}
		ns := &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: name}}
		w.born(ns)
		p.add((&change{}).create(ns))
	}
	for _, class := range resource.SystemPriorityClasses() {
		if w.view.Get(keyOf(class)) == nil {
			w.born(class)
			p.add((&change{}).create(class))
		}
	}
	w.planExtensionAuth(p, info)
	if err := w.planPodTokens(p); err != nil {
		return nil, err
	}
	if err := w.planServiceNetwork(p, w.live(metav1.NamespaceSystem)); err != nil {
		return nil, err
	}
	if !w.live(metav1.NamespaceDefault) {
		return p, nil // when it exists the next pass begins at once
	}
	service, ok, err := get[*corev1.Service](w, resServices, metav1.NamespaceDefault, kubernetesService)
	if err != nil {
		return nil, err
	}
	if !ok {
		p.add(w.createKubernetesService(info.servers))
		return p, nil
	}
	if service.DeletionTimestamp == nil {
		return p, w.planServerEndpoints(p, service, info)
	}
	return p, nil
}

// born fills in what a new object needs: defaults, UID, times, the first generation.
func (w *world) born(obj object) {
	k := resource.ForObject(obj)
	if k == nil {
		return // CreateOp reports it
	}
	k.Default(obj)
	resource.SetCreated(obj, resource.NewUID(w.rand), w.now)
	k.PrepareForCreate(obj)
}

// createKubernetesService plans service default/kubernetes with its cluster IP,
// the first address of the range.
func (w *world) createKubernetesService(servers []string) *change {
	ip := w.serviceRanges().APIAddress()
	port := int32(9876)
	if groups := serversByPort(servers); len(groups) > 0 {
		port = groups[0].port
	}
	single := corev1.IPFamilyPolicySingleStack
	service := &corev1.Service{
		ObjectMeta: metav1.ObjectMeta{Namespace: metav1.NamespaceDefault, Name: kubernetesService,
			Labels: map[string]string{"component": "apiserver", "provider": kubernetesService}},
		Spec: corev1.ServiceSpec{
			Type: corev1.ServiceTypeClusterIP, ClusterIP: ip, ClusterIPs: []string{ip},
			IPFamilies: []corev1.IPFamily{corev1.IPv4Protocol}, IPFamilyPolicy: &single,
			Ports: []corev1.ServicePort{{Name: "https", Protocol: corev1.ProtocolTCP, Port: 443, TargetPort: intstr.FromInt32(port)}},
		},
	}
	w.born(service)
	c := (&change{}).namespace(metav1.NamespaceDefault).create(service)
	if w.view.Get(resource.ClusterIPKey(ip)) == nil {
		c.reserve(resource.ClusterIPKey(ip), service)
	}
	return c
}

// serverGroup is the addresses that share a port.
type serverGroup struct {
	port      int32
	addresses []string
}

// serversByPort groups HOST:PORT addresses, the largest group first. Names that
// are no IP addresses cannot be endpoints and are left out.
func serversByPort(servers []string) []serverGroup {
	var groups []serverGroup
	for _, server := range servers {
		address, err := netip.ParseAddrPort(server)
		if err != nil || address.Port() == 0 || !address.Addr().Unmap().Is4() {
			continue
		}
		i := slices.IndexFunc(groups, func(g serverGroup) bool { return g.port == int32(address.Port()) })
		if i < 0 {
			i = len(groups)
			groups = append(groups, serverGroup{port: int32(address.Port())})
		}
		if ip := address.Addr().Unmap().String(); !slices.Contains(groups[i].addresses, ip) {
			groups[i].addresses = append(groups[i].addresses, ip)
		}
	}
	sort.SliceStable(groups, func(i, j int) bool {
		if len(groups[i].addresses) != len(groups[j].addresses) {
			return len(groups[i].addresses) > len(groups[j].addresses)
		}
		return groups[i].port < groups[j].port
	})
	for i := range groups {
		slices.Sort(groups[i].addresses)
	}
	return groups
}

// planServerEndpoints keeps one slice for each port that API servers listen on:
// "kubernetes" for the most common one, "kubernetes-PORT" for others. With no
// usable address known, nothing is changed. Servers that cannot serve clients are not
// ready, as long as there is another one.
func (w *world) planServerEndpoints(p *plan, service *corev1.Service, info serverInfo) error {
	groups, unfit := serversByPort(info.servers), info.unfit
	if len(groups) == 0 {
		return nil
	}
	if len(unfit) == len(info.servers) {
		unfit = nil
	}
	wanted := map[string]bool{}
	for i, group := range groups {
		name := kubernetesService
		if i > 0 {
			name += "-" + strconv.Itoa(int(group.port))
		}
		wanted[name] = true
		slice := serverSlice(name, group, unfit)
		current, ok, err := get[*discoveryv1.EndpointSlice](w, resEndpointSlices, metav1.NamespaceDefault, name)
		if err != nil {
			return err
		}
		c := &change{}
		if !ok {
			w.born(slice)
			c.namespace(metav1.NamespaceDefault).exists(service).create(slice)
		} else if !apiequality.Semantic.DeepEqual(current.Endpoints, slice.Endpoints) ||
			!apiequality.Semantic.DeepEqual(current.Ports, slice.Ports) {
			updated := current.DeepCopy()
			updated.Endpoints, updated.Ports = slice.Endpoints, slice.Ports
			touch(updated)
			c.update(current, updated)
		}
		p.add(c)
	}
	return w.dropServerSlices(p, wanted)
}

func (w *world) dropServerSlices(p *plan, wanted map[string]bool) error {
	ours := index.Label(resEndpointSlices, metav1.NamespaceDefault, discoveryv1.LabelManagedBy, bootstrapManager)
	for _, slice := range find[*discoveryv1.EndpointSlice](w, ours) {
		if !wanted[slice.Name] {
			p.add((&change{}).remove(slice))
		}
	}
	return w.err
}

// bootstrapManager is the managed-by label of the API servers' own slices.
const bootstrapManager = "apiserver.shepherd"

func serverSlice(name string, group serverGroup, unfit []string) *discoveryv1.EndpointSlice {
	protocol, portName := corev1.ProtocolTCP, "https"
	slice := &discoveryv1.EndpointSlice{
		ObjectMeta: metav1.ObjectMeta{Namespace: metav1.NamespaceDefault, Name: name, Labels: map[string]string{
			discoveryv1.LabelServiceName: kubernetesService,
			discoveryv1.LabelManagedBy:   bootstrapManager,
		}},
		AddressType: discoveryv1.AddressTypeIPv4,
		Ports:       []discoveryv1.EndpointPort{{Name: &portName, Protocol: &protocol, Port: &group.port}},
	}
	for _, address := range group.addresses {
		ready := !slices.Contains(unfit, net.JoinHostPort(address, strconv.Itoa(int(group.port))))
		slice.Endpoints = append(slice.Endpoints, discoveryv1.Endpoint{
			Addresses:  []string{address},
			Conditions: discoveryv1.EndpointConditions{Ready: &ready},
		})
	}
	return slice
}

// touch raises the object's generation, for kinds that have one, because its content
// has changed.
func touch(obj object) {
	if k := resource.ForObject(obj); k != nil && k.HasGeneration {
		obj.SetGeneration(obj.GetGeneration() + 1)
	}
}

// describe adds the object's name to an error.
func describe(obj object, err error) error {
	return fmt.Errorf("%s: %w", keyOf(obj), err)
}
