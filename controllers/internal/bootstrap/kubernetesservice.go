package bootstrap

import (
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
	"github.com/shepherd-project/shepherd/controllers/internal/endpointslice"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
	"github.com/shepherd-project/shepherd/controllers/internal/service"
)

const kubernetesService = "kubernetes"

// createKubernetesService plans the Service default/kubernetes, with the first address of the
// service CIDR.
func createKubernetesService(w *plan.World, servers []string) *plan.Change {
	ip := service.Ranges(w).APIAddress()
	port := int32(9876)
	if groups := serversByPort(servers, endpointslice.TypeOf(ip)); len(groups) > 0 {
		port = groups[0].port
	}
	s := &corev1.Service{
		ObjectMeta: metav1.ObjectMeta{Namespace: metav1.NamespaceDefault, Name: kubernetesService,
			Labels: map[string]string{"component": "apiserver", "provider": kubernetesService}},
		Spec: corev1.ServiceSpec{
			Type:  corev1.ServiceTypeClusterIP,
			Ports: []corev1.ServicePort{{Name: "https", Protocol: corev1.ProtocolTCP, Port: 443, TargetPort: intstr.FromInt32(port)}},
		},
	}
	service.SetClusterIP(s, ip)
	w.PrepareForCreate(s)
	c := (&plan.Change{}).IfNamespaceActive(metav1.NamespaceDefault).Create(s)
	if w.View.Get(resource.ClusterIPKey(ip)) == nil {
		c.Reserve(resource.ClusterIPKey(ip), s)
	}
	return c
}

// serverGroup is the addresses that share a port.
type serverGroup struct {
	port      int32
	addresses []string
}

// serversByPort groups HOST:PORT addresses, the largest group first. Names that
// are no IP addresses of the Service's family cannot be endpoints and are left out.
func serversByPort(servers []string, family discoveryv1.AddressType) []serverGroup {
	var groups []serverGroup
	for _, server := range servers {
		address, err := netip.ParseAddrPort(server)
		if err != nil || address.Port() == 0 || endpointslice.TypeOf(address.Addr().Unmap().String()) != family {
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
func planServerEndpoints(w *plan.World, p *plan.Plan, service *corev1.Service, info serverInfo) error {
	groups, unfit := serversByPort(info.servers, endpointslice.Types(service)[0]), info.unfit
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
		current, ok, err := plan.Get[*discoveryv1.EndpointSlice](w, res.EndpointSlices, metav1.NamespaceDefault, name)
		if err != nil {
			return err
		}
		c := &plan.Change{}
		if !ok {
			w.PrepareForCreate(slice)
			c.IfNamespaceActive(metav1.NamespaceDefault).IfExists(service).Create(slice)
		} else if !apiequality.Semantic.DeepEqual(current.Endpoints, slice.Endpoints) ||
			!apiequality.Semantic.DeepEqual(current.Ports, slice.Ports) {
			updated := current.DeepCopy()
			updated.Endpoints, updated.Ports = slice.Endpoints, slice.Ports
			plan.BumpGeneration(updated)
			c.Update(current, updated)
		}
		p.Add(c)
	}
	return dropServerSlices(w, p, wanted)
}

func dropServerSlices(w *plan.World, p *plan.Plan, wanted map[string]bool) error {
	ours := index.Label(res.EndpointSlices, metav1.NamespaceDefault, discoveryv1.LabelManagedBy, bootstrapManager)
	for _, slice := range plan.Find[*discoveryv1.EndpointSlice](w, ours) {
		if !wanted[slice.Name] {
			p.Add((&plan.Change{}).Remove(slice))
		}
	}
	return w.Err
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
		AddressType: endpointslice.TypeOf(group.addresses[0]),
		Ports:       []discoveryv1.EndpointPort{{Name: &portName, Protocol: &protocol, Port: &group.port}},
	}
	for _, address := range group.addresses {
		ready := !slices.ContainsFunc(unfit, func(server string) bool {
			a, err := netip.ParseAddrPort(server) // an IPv6 address has many spellings
			return err == nil && a.Addr().Unmap().String() == address && int32(a.Port()) == group.port
		})
		slice.Endpoints = append(slice.Endpoints, discoveryv1.Endpoint{
			Addresses:  []string{address},
			Conditions: discoveryv1.EndpointConditions{Ready: &ready},
		})
	}
	return slice
}
