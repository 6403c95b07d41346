package ingress

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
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

// certificate puts a Secret into the table, if it is valid. An absent one is granted too, so that
// nodes can wait for it.
func (b *builder) certificate(secret Name) (key string, pair KeyPair) {
	b.out.Secrets[secret] = true
	b.out.Grant(secret.Namespace, wire.GrantedSecrets, secret.Name)
	if key, pair = secret.String(), b.KeyPair(secret); pair.Err == nil {
		b.out.Table.Certificates[key] = pair.Certificate
	}
	return key, pair
}

// ServicePort is one port of a Service, as its EndpointSlices name it.
type ServicePort struct {
	Service  Name
	PortName string
	Protocol routetable.Protocol
}

// backend returns the table's key for a port of a Service, given by name or number.
func (b *builder) backend(name Name, portName string, number int32) (string, *Problem) {
	b.out.Services[name] = true
	service := b.Service(name)
	if service == nil {
		return "", problemf(gatewayv1.RouteReasonBackendNotFound, "Service %s does not exist", name)
	} else if service.Spec.Type == corev1.ServiceTypeExternalName {
		return "", problemf("UnsupportedBackend", "Service %s has the type ExternalName, which could lead to any address. "+
			"Use an EndpointSlice, and have an administrator allow its addresses with %s", name, wire.AnnotationExternalBackends)
	}
	for i := range service.Spec.Ports {
		p := &service.Spec.Ports[i]
		if cmp.Or(p.Protocol, corev1.ProtocolTCP) == corev1.ProtocolTCP && (portName != "" && p.Name == portName || portName == "" && p.Port == number) {
			key := name.String() + ":" + strconv.Itoa(int(p.Port))
			b.out.Backends[key] = ServicePort{Service: name, PortName: p.Name, Protocol: backendProtocol(ptr.Deref(p.AppProtocol, ""))}
			return key, nil
		}
	}
	return "", problemf(gatewayv1.RouteReasonBackendNotFound, "Service %s has no TCP port %s", name, cmp.Or(portName, strconv.Itoa(int(number))))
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

// serviceProtection looks at a Service's annotations: some controllers take authentication from there.
func (b *builder) serviceProtection(name Name) *refusal {
	b.out.Services[name] = true
	if service := b.Service(name); service != nil && len(service.Annotations) > 0 {
		return findProtection("Service "+name.Name, service.Annotations, true)
	}
	return nil
}

// permits reports whether a Gateway API object of a kind and namespace may refer to a core object.
func (b *builder) permits(fromKind, fromNamespace, toKind string, to Name) bool {
	if fromNamespace == to.Namespace {
		return true
	}
	if b.referenceGrants == nil {
		b.referenceGrants = map[string][]*gatewayv1.ReferenceGrant{}
		for _, g := range b.ReferenceGrants {
			b.referenceGrants[g.Namespace] = append(b.referenceGrants[g.Namespace], g)
		}
	}
	from := gatewayv1.ReferenceGrantFrom{Group: gatewayv1.GroupName, Kind: gatewayv1.Kind(fromKind), Namespace: gatewayv1.Namespace(fromNamespace)}
	return slices.ContainsFunc(b.referenceGrants[to.Namespace], func(g *gatewayv1.ReferenceGrant) bool {
		return slices.Contains(g.Spec.From, from) && slices.ContainsFunc(g.Spec.To, func(t gatewayv1.ReferenceGrantTo) bool {
			return t.Group == "" && string(t.Kind) == toKind && (t.Name == nil || string(*t.Name) == to.Name)
		})
	})
}

// referenced returns the name that a reference in a namespace means.
func referenced(from string, namespace *gatewayv1.Namespace, name gatewayv1.ObjectName) Name {
	return Name{Namespace: string(ptr.Deref(namespace, gatewayv1.Namespace(from))), Name: string(name)}
}
