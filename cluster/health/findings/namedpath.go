package findings

import (
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/ingress"
	"github.com/shepherd-project/shepherd/api/ingress/routetable"
)

// namedPathOf returns what the owner lets a check request, where the leader's own probe does not. backend is that of its URL.
func namedPathOf(v *view, s *site, routes *ingress.Result, backend string) routetable.NamedPath {
	if s.Front == routetable.FrontNamed {
		return routetable.NamedPath{URL: true}
	}
	named := routetable.NamedPath{Unnamed: s.Front == routetable.FrontUnnamed}
	onlyConnects := named.Unnamed || s.Front == routetable.FrontGuard
	port, known := routes.Backends.Lookup(backend)
	if !onlyConnects || !known || port.Service.Namespace != s.Namespace {
		return named
	}
	if path := commonReadinessPath(v, port); path != "" {
		named.Readiness, named.Backend = path, backend
	}
	return named
}

// commonReadinessPath returns the path that the readiness probes of all pods behind a Service's port request
// at that port, or "".
func commonReadinessPath(v *view, port ingress.ServicePort) (common string) {
	isPort := func(p discoveryv1.EndpointPort) bool { return p.Port != nil && ptr.Deref(p.Name, "") == port.PortName }
	for _, slice := range v.slicesOf(port.Service) {
		at := slices.IndexFunc(slice.Ports, isPort)
		if at < 0 {
			continue
		}
		for _, e := range slice.Endpoints {
			if e.TargetRef == nil {
				return ""
			}
			path := readinessPath(v.pod(slice.Namespace, e.TargetRef.Name), *slice.Ports[at].Port)
			if path == "" || (common != "" && path != common) {
				return ""
			}
			common = path
		}
	}
	return common
}

// readinessPath returns that of a pod's probe at a port, or "". A probe with a host or headers of its own names
// more than a path, so it does not count.
func readinessPath(pod *corev1.Pod, port int32) string {
	if pod == nil {
		return ""
	}
	for _, c := range slices.Concat(pod.Spec.Containers, pod.Spec.InitContainers) {
		if c.ReadinessProbe == nil || c.ReadinessProbe.HTTPGet == nil {
			continue
		}
		get := c.ReadinessProbe.HTTPGet
		hasName := func(p corev1.ContainerPort) bool {
			return p.ContainerPort == port && get.Port == intstr.FromString(p.Name)
		}
		samePort := get.Port == intstr.FromInt32(port) || slices.ContainsFunc(c.Ports, hasName)
		if samePort && get.Host == "" && len(get.HTTPHeaders) == 0 {
			return "/" + strings.TrimPrefix(get.Path, "/")
		}
	}
	return ""
}
