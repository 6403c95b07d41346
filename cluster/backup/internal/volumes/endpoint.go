package volumes

import (
	"cmp"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/fsm"
)

// A wrong diagnosis would take claims out of the backups. So only an address leads to a pod: a route whose host is the
// endpoint's name counts only if that name resolves to an address of the cluster. A route without a host, or with
// a wildcard, also needs a status which says that it is served at that address, and the address must be a node's or a
// Service's. Any other load balancer may serve an S3 server outside too.

// endpoint is where the leader sends the requests for a bucket.
type endpoint struct {
	host, path string
	port       int32
	addresses  []netip.Addr
}

func newEndpoint(bucket *url.URL, addresses []netip.Addr) endpoint {
	e := endpoint{host: strings.ToLower(strings.TrimSuffix(bucket.Hostname(), ".")), path: bucket.Path + "/", port: 443}
	if port, err := strconv.ParseUint(bucket.Port(), 10, 16); err == nil {
		e.port = int32(port)
	} else if bucket.Scheme == "http" {
		e.port = 80
	}
	for _, address := range addresses {
		e.addresses = append(e.addresses, address.Unmap())
	}
	return e
}

func (e endpoint) isAt(addresses ...string) bool {
	return slices.ContainsFunc(addresses, func(text string) bool {
		address, err := netip.ParseAddr(text)
		return err == nil && slices.Contains(e.addresses, address)
	})
}

func (e endpoint) isLoopback() bool { return slices.ContainsFunc(e.addresses, netip.Addr.IsLoopback) }

// hasHost takes the host of a route, which may be empty or begin with a wildcard.
func (e endpoint) hasHost(host string) bool {
	suffix, isWildcard := strings.CutPrefix(host, "*")
	return host == "" || host == e.host || (isWildcard && strings.HasSuffix(e.host, suffix))
}

func (e endpoint) hasPath(prefix string) bool {
	return strings.HasPrefix(e.path, strings.TrimSuffix(prefix, "/")+"/")
}

// findServer returns the object that leads from an endpoint to pods of the cluster, or "", and the claims of those pods.
func (w *world) findServer(e endpoint) (via string, claims []types.UID, _ error) {
	nodes, errNodes := resource.List[*corev1.Node](w.decoder, w.view, "nodes", "")
	services, errServices := resource.List[*corev1.Service](w.decoder, w.view, "services", "")
	if err := cmp.Or(errNodes, errServices); err != nil {
		return "", nil, err
	}
	var node string // that has the address
	for _, n := range nodes {
		if slices.ContainsFunc(n.Status.Addresses, func(a corev1.NodeAddress) bool { return e.isAt(a.Address) }) {
			node = n.Name
		}
	}
	isOwn := node != "" || e.isLoopback() || slices.ContainsFunc(services, func(s *corev1.Service) bool { return e.isAt(addressesOf(s)...) })
	var service *corev1.Service
	if i := slices.IndexFunc(services, func(s *corev1.Service) bool { return e.isService(s, isOwn) }); i >= 0 {
		service = services[i]
		via = "service " + service.Namespace + "/" + service.Name
	}
	r, err := w.routeOf(e, isOwn)
	if err != nil {
		return "", nil, err
	}
	isCertain := true
	isProxied := e.port == 80 || e.port == 443
	isBackend := func(s *corev1.Service) bool { return s.Namespace == r.service.Namespace && s.Name == r.service.Name }
	if i := slices.IndexFunc(services, isBackend); i >= 0 && isProxied {
		service, via = services[i], r.via
		isCertain = r.host == e.host || (isOwn && r.isPublished)
	}
	if service == nil && !isOwn && !slices.ContainsFunc(nodes, e.isInPodCIDR) {
		return "", nil, nil // the usual case, which reads no pod
	}
	serves := func(pod *corev1.Pod) bool { return e.isPod(pod, node) }
	namespace := ""
	if service != nil {
		namespace = service.Namespace
		selector := labels.SelectorFromSet(service.Spec.Selector)
		serves = func(pod *corev1.Pod) bool { return !selector.Empty() && selector.Matches(labels.Set(pod.Labels)) }
	}
	pods, err := resource.List[*corev1.Pod](w.decoder, w.view, "pods", namespace)
	if err != nil {
		return "", nil, err
	}
	pods = slices.DeleteFunc(pods, wire.PodFinished)
	servers := slices.DeleteFunc(slices.Clone(pods), func(pod *corev1.Pod) bool { return !serves(pod) })
	if len(servers) == 0 {
		return "", nil, nil
	}
	if !isCertain {
		return via, nil, nil
	}
	return cmp.Or(via, "pod "+servers[0].Namespace+"/"+servers[0].Name), w.claimsOfServers(servers, pods), nil
}

func addressesOf(s *corev1.Service) []string {
	addresses := slices.Concat([]string{s.Spec.ClusterIP}, s.Spec.ClusterIPs, s.Spec.ExternalIPs)
	for _, ingress := range s.Status.LoadBalancer.Ingress {
		addresses = append(addresses, ingress.IP)
	}
	return addresses
}

// isService takes whether the endpoint has an address of the cluster, on which the node ports are open.
func (e endpoint) isService(s *corev1.Service, isOwn bool) bool {
	return slices.ContainsFunc(s.Spec.Ports, func(p corev1.ServicePort) bool {
		atOwnAddress := p.Port == e.port && e.isAt(addressesOf(s)...)
		atNodePort := p.NodePort == e.port && isOwn
		return (atOwnAddress || atNodePort) && p.Protocol != corev1.ProtocolUDP
	})
}

func (e endpoint) isInPodCIDR(node *corev1.Node) bool {
	return slices.ContainsFunc(node.Spec.PodCIDRs, func(text string) bool {
		cidr, err := netip.ParsePrefix(text)
		return err == nil && slices.ContainsFunc(e.addresses, cidr.Contains)
	})
}

// isPod takes the node that has the endpoint's address, or "".
func (e endpoint) isPod(pod *corev1.Pod, node string) bool {
	if !pod.Spec.HostNetwork && slices.ContainsFunc(pod.Status.PodIPs, func(ip corev1.PodIP) bool { return e.isAt(ip.IP) }) {
		return true
	}
	if node == "" && !e.isLoopback() {
		return false
	}
	hasPort := func(p corev1.ContainerPort) bool {
		return p.HostPort == e.port || (pod.Spec.HostNetwork && p.ContainerPort == e.port)
	}
	isThere := node == "" || pod.Spec.NodeName == node
	return isThere && slices.ContainsFunc(pod.Spec.Containers, func(c corev1.Container) bool { return slices.ContainsFunc(c.Ports, hasPort) })
}

// claimsOfServers adds the other pods of the same application, because an S3 gateway may keep its data in those.
func (w *world) claimsOfServers(servers, pods []*corev1.Pod) (claims []types.UID) {
	const name, instance = "app.kubernetes.io/name", "app.kubernetes.io/instance"
	for _, pod := range pods {
		isPart := func(server *corev1.Pod) bool {
			isLabeled := server.Labels[name] != "" && server.Labels[instance] != ""
			isSameApplication := pod.Labels[name] == server.Labels[name] && pod.Labels[instance] == server.Labels[instance]
			return pod == server || (isLabeled && isSameApplication && pod.Namespace == server.Namespace)
		}
		if !slices.ContainsFunc(servers, isPart) {
			continue
		}
		for _, claim := range wire.PodClaims(pod) {
			if o := w.view.Get(fsm.Key{Resource: claimResource, Namespace: pod.Namespace, Name: claim}); o != nil {
				claims = append(claims, types.UID(o.UID))
			}
		}
	}
	slices.Sort(claims)
	return slices.Compact(claims)
}
