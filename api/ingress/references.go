package ingress

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/utils/ptr"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/shepherd-project/shepherd/api/routetable"
	"github.com/shepherd-project/shepherd/api/wire"
)

// KeyPair is the checked content of a TLS Secret.
type KeyPair struct {
	routetable.Certificate
	// Err says why it cannot be used.
	Err error

	names []string
}

// maxKeyPairBytes limits what one Secret adds to every table.
const maxKeyPairBytes = 64 << 10

// ParseSecret checks a Secret, which may be nil. That is expensive, so callers keep the result.
func ParseSecret(s *corev1.Secret) KeyPair {
	if s == nil {
		return KeyPair{Err: errors.New("it does not exist")}
	}
	chain, key := s.Data[corev1.TLSCertKey], s.Data[corev1.TLSPrivateKeyKey]
	if len(chain) == 0 || len(key) == 0 {
		return KeyPair{Err: errors.New("it needs both tls.crt and tls.key")}
	} else if len(chain)+len(key) > maxKeyPairBytes {
		return KeyPair{Err: fmt.Errorf("tls.crt and tls.key exceed %d KiB", maxKeyPairBytes>>10)}
	}
	pair, err := tls.X509KeyPair(chain, key)
	if err != nil {
		return KeyPair{Err: err}
	}
	leaf, err := x509.ParseCertificate(pair.Certificate[0])
	if err != nil {
		return KeyPair{Err: err}
	}
	return KeyPair{Certificate: routetable.Certificate{Chain: chain, Key: key}, names: leaf.DNSNames}
}

func (p KeyPair) covers(host string) bool {
	return host == anyHost || slices.ContainsFunc(p.names, func(name string) bool {
		return strings.EqualFold(name, host) || strings.EqualFold(name, wildcardOf(host).name)
	})
}

// certificate returns a Secret's key in the table, and its content.
func (b *builder) certificate(secret Name) (string, KeyPair) {
	pair, known := b.keyPairs[secret]
	if !known {
		pair = b.KeyPair(secret)
		if problem := b.charge(secret.Namespace, usage{certificateBytes: base64.StdEncoding.EncodedLen(len(pair.Chain) + len(pair.Key))}); problem != nil {
			pair = KeyPair{Err: errors.New(problem.Message)}
		}
		b.keyPairs[secret] = pair
	}
	return secret.String(), pair
}

// grantSecrets puts the Secrets of the sites and listeners that are served into the table. An absent
// one is granted too, so that nodes can wait for it.
func (b *builder) grantSecrets() {
	grant := func(secrets []Name) {
		for _, secret := range secrets {
			b.out.Secrets[secret] = true
			b.out.Grant(secret.Namespace, wire.GrantedSecrets, secret.Name)
			if key, pair := b.certificate(secret); pair.Err == nil {
				b.out.Table.Certificates[key] = pair.Certificate
			}
		}
	}
	for _, s := range b.sites {
		if s.conflict == nil && s.port != 0 {
			grant(s.secrets)
		}
	}
	for _, g := range b.out.Gateways {
		for _, l := range g.Listeners {
			if l.Rejected == nil && l.Conflict == nil {
				grant(l.secrets)
			}
		}
	}
}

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
}

// service returns the zero value for one that does not exist.
func (b *builder) service(name Name) service {
	if b.out.Services[name] {
		return b.services[name]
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
	}
	b.out.Services[name], b.services[name] = true, s
	return s
}

// backend returns the table's key for a port of a Service.
func (b *builder) backend(name Name, port networkingv1.ServiceBackendPort) (string, *Problem) {
	s := b.service(name)
	p := s.ports[port]
	switch {
	case s.Service == nil:
		return "", problemf(gatewayv1.RouteReasonBackendNotFound, "Service %s does not exist", name)
	case s.Spec.Type == corev1.ServiceTypeExternalName:
		return "", problemf("UnsupportedBackend", "Service %s has the type ExternalName, which could lead to any address. "+
			"Use an EndpointSlice, and have an administrator allow its addresses with %s", name, wire.AnnotationExternalBackends)
	case p == nil:
		return "", problemf(gatewayv1.RouteReasonBackendNotFound, "Service %s has no TCP port %s", name, cmp.Or(port.Name, strconv.Itoa(int(port.Number))))
	}
	key := name.String() + ":" + strconv.Itoa(int(p.Port))
	backend := ServicePort{Service: name, PortName: p.Name, Protocol: backendProtocol(ptr.Deref(p.AppProtocol, ""))}
	if len(s.Spec.IPFamilies) > 1 {
		backend.Family = s.Spec.IPFamilies[0]
	}
	b.out.Backends[key] = backend
	return key, nil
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
