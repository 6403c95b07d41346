package ingress

import (
	"cmp"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/utils/ptr"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/shepherd-project/shepherd/api/ingress/routetable"
	"github.com/shepherd-project/shepherd/api/wire"
)

// ServicePort is one port of a Service, as its EndpointSlices name it.
type ServicePort struct {
	Service  Name
	PortName string
	Protocol routetable.Protocol
	// Family is the primary one of a dual-stack Service, whose pods would otherwise count twice.
	Family corev1.IPFamily
}

// service is a Service with what routes ask about it, so that each question costs one lookup.
type service struct {
	*corev1.Service
	// ports are the TCP ones, by name and by number.
	ports map[networkingv1.ServiceBackendPort]*corev1.ServicePort
	// refusal is set if its annotations ask for protection, as some controllers allow.
	refusal *refusal
	options serviceOptions
}

// service returns the zero value for one that does not exist.
func (b *builder) service(name Name) service {
	if s, known := b.services[name]; known {
		return s
	}
	s := service{Service: b.Service(name)}
	if s.Service != nil {
		s.ports = map[networkingv1.ServiceBackendPort]*corev1.ServicePort{}
		for i := range s.Spec.Ports {
			if p := &s.Spec.Ports[i]; cmp.Or(p.Protocol, corev1.ProtocolTCP) == corev1.ProtocolTCP {
				if s.ports[networkingv1.ServiceBackendPort{Number: p.Port}] = p; p.Name != "" {
					s.ports[networkingv1.ServiceBackendPort{Name: p.Name}] = p
				}
			}
		}
		s.refusal = findProtection("Service "+name.Name, s.Annotations, true)
		s.options = readServiceOptions(name, s.Annotations)
	}
	b.services[name] = s
	b.out.Services.Set(name, true)
	return s
}

// backend returns the table's key for a port of a Service. A protocol other than HTTP1 replaces the port's own.
func (b *builder) backend(name Name, port networkingv1.ServiceBackendPort, protocol routetable.Protocol) (string, *Problem) {
	s := b.service(name)
	p := s.ports[port]
	switch {
	case s.Service == nil:
		return "", absentService(name)
	case s.Spec.Type == corev1.ServiceTypeExternalName:
		return "", problemf("UnsupportedBackend", "Service %s has the type ExternalName, which could lead to any address. "+
			"Use an EndpointSlice, and have an administrator allow its addresses with %s", name, wire.AnnotationExternalBackends)
	case p == nil:
		return "", problemf(gatewayv1.RouteReasonBackendNotFound, "Service %s has no TCP port %s", name, cmp.Or(port.Name, strconv.Itoa(int(port.Number))))
	}
	key := name.String() + ":" + strconv.Itoa(int(p.Port))
	backend := ServicePort{Service: name, PortName: p.Name, Protocol: backendProtocol(ptr.Deref(p.AppProtocol, ""))}
	if protocol != routetable.HTTP1 && protocol != backend.Protocol {
		key, backend.Protocol = key+"/"+string(protocol), protocol
	}
	if len(s.Spec.IPFamilies) > 1 {
		backend.Family = s.Spec.IPFamilies[0]
	}
	b.out.Backends.Set(key, backend)
	return key, nil
}

func absentService(name Name) *Problem {
	p := problemf(gatewayv1.RouteReasonBackendNotFound, "Service %s does not exist", name)
	p.absentService = true
	return p
}

func backendProtocol(appProtocol string) routetable.Protocol {
	switch strings.ToLower(appProtocol) {
	case "kubernetes.io/h2c", "h2c", "grpc":
		return routetable.H2C
	case "https", "kubernetes.io/wss", "grpcs":
		return routetable.HTTPS
	}
	return routetable.HTTP1
}

// permission is one pair of a ReferenceGrant. The name in to is "" for all objects of the kind.
type permission struct {
	fromKind, fromNamespace, toKind string
	to                              Name
}

func readPermissions(grants []*gatewayv1.ReferenceGrant) map[permission]bool {
	all := map[permission]bool{}
	for _, g := range grants {
		for _, from := range g.Spec.From {
			for _, to := range g.Spec.To {
				if from.Group == gatewayv1.GroupName && to.Group == "" {
					all[permission{string(from.Kind), string(from.Namespace), string(to.Kind), Name{Namespace: g.Namespace, Name: string(ptr.Deref(to.Name, ""))}}] = true
				}
			}
		}
	}
	return all
}

// permits reports whether a Gateway API object of a kind and namespace may refer to a core object.
func (b *builder) permits(fromKind, fromNamespace, toKind string, to Name) bool {
	if fromNamespace == to.Namespace {
		return true
	}
	if b.permissions == nil {
		b.permissions = readPermissions(b.ReferenceGrants)
	}
	return b.permissions[permission{fromKind, fromNamespace, toKind, to}] || b.permissions[permission{fromKind, fromNamespace, toKind, Name{Namespace: to.Namespace}}]
}

// referenced returns the name that a reference in a namespace means.
func referenced(from string, namespace *gatewayv1.Namespace, name gatewayv1.ObjectName) Name {
	return Name{Namespace: string(ptr.Deref(namespace, gatewayv1.Namespace(from))), Name: string(name)}
}
