package issuer

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/shepherd-project/shepherd/api/ingress"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
)

const (
	maxHosts           = 100 // in one certificate, as at Let's Encrypt
	maxPerNamespace    = 1000
	reasonInvalidUsage = "CertificateRequestInvalid"
)

// request is a Secret that should have a certificate.
type request struct {
	namespace, secret string
	issuer            string
	ca                string      // of IssuerACME; empty for the cluster's
	hosts             []string    // sorted
	about             plan.Object // the first Ingress or Gateway that asks; it gets the events
}

func (r *request) recordName() string { return recordPrefix + digest(r.namespace, r.secret) }

// requestSet merges what several objects ask of one Secret.
type requestSet struct {
	*pass
	all    map[[2]string]*request
	counts map[string]int // by namespace
}

// readRequests returns the requests in a stable order, and warns of those that cannot be met.
func (p *pass) readRequests() []*request {
	s := requestSet{p, map[[2]string]*request{}, map[string]int{}}
	for stored := range p.w.View.List(res.Ingresses, "") {
		if in, ok := plan.Decode[*networkingv1.Ingress](p.w, stored); ok && s.asks(in) {
			s.addIngress(in)
		}
	}
	for stored := range p.w.View.List(res.Gateways, "") {
		if gateway, ok := plan.Decode[*resource.Custom](p.w, stored); ok && s.asks(gateway) {
			s.addGateway(gateway)
		}
	}
	return slices.SortedFunc(maps.Values(s.all), func(a, b *request) int {
		return cmp.Or(cmp.Compare(a.namespace, b.namespace), cmp.Compare(a.secret, b.secret))
	})
}

func (s requestSet) refuse(obj plan.Object, format string, args ...any) {
	s.warn(obj, reasonInvalidUsage, fmt.Sprintf(format, args...))
}

// asks reports whether an object has a valid annotation.
func (s requestSet) asks(obj plan.Object) bool {
	annotations := obj.GetAnnotations()
	issuer, found := annotations[wire.AnnotationIssuer]
	if !found || obj.GetDeletionTimestamp() != nil || !s.w.NamespaceActive(obj.GetNamespace()) {
		return false
	}
	s.Begin(plan.KeyOf(obj))
	if issuer != wire.IssuerACME && issuer != wire.IssuerPrivate {
		s.refuse(obj, "%s is %.63q: use %s or %s", wire.AnnotationIssuer, issuer, wire.IssuerACME, wire.IssuerPrivate)
		return false
	}
	if annotations[ingress.AnnotationACME] != "" && issuer != wire.IssuerACME {
		s.refuse(obj, "%s works only with the issuer %s: remove it", ingress.AnnotationACME, wire.IssuerACME)
		return false
	}
	for _, other := range []string{"cert-manager.io/issuer", "cert-manager.io/cluster-issuer"} {
		if annotations[other] != "" {
			s.refuse(obj, "%s and %s both ask for certificates: remove one of them", wire.AnnotationIssuer, other)
			return false
		}
	}
	return true
}

func (s requestSet) addIngress(in *networkingv1.Ingress) {
	class := plan.Lookup[*networkingv1.IngressClass](s.w, res.IngressClasses, "", ingress.ClassName(in))
	switch {
	case class == nil || class.Spec.Controller != wire.IngressController:
		s.refuse(in, "%s works only with the built-in proxy: set ingressClassName to %s", wire.AnnotationIssuer, wire.IngressClass)
	case len(in.Spec.TLS) == 0:
		s.refuse(in, "%s has no effect without spec.tls: add the hosts and a secretName there", wire.AnnotationIssuer)
	default:
		for _, entry := range in.Spec.TLS {
			s.add(in, entry.SecretName, entry.Hosts)
		}
	}
}

// gatewaySpec has the fields of a Gateway that name hosts and Secrets.
type gatewaySpec struct {
	Listeners []struct {
		Protocol string `json:"protocol"`
		Hostname string `json:"hostname"`
		TLS      struct {
			CertificateRefs []struct {
				Group     string `json:"group"`
				Kind      string `json:"kind"`
				Namespace string `json:"namespace"`
				Name      string `json:"name"`
			} `json:"certificateRefs"`
		} `json:"tls"`
	} `json:"listeners"`
	GatewayClassName string `json:"gatewayClassName"`
}

func (s requestSet) addGateway(gateway *resource.Custom) {
	var spec gatewaySpec
	content, _ := gateway.Content["spec"].(map[string]any)
	if err := runtime.DefaultUnstructuredConverter.FromUnstructured(content, &spec); err != nil {
		s.refuse(gateway, "cannot read the spec: %v", err)
		return
	}
	var controller any
	if class := plan.Lookup[*resource.Custom](s.w, res.GatewayClasses, "", spec.GatewayClassName); class != nil {
		controller, _, _ = unstructured.NestedFieldNoCopy(class.Content, "spec", "controllerName") // nil if it is malformed
	}
	if name, _ := controller.(string); name != wire.IngressController {
		s.refuse(gateway, "%s works only with the built-in proxy: set gatewayClassName to %s", wire.AnnotationIssuer, wire.IngressClass)
		return
	}
	found := false
	for _, l := range spec.Listeners {
		if l.Protocol != "HTTPS" || len(l.TLS.CertificateRefs) == 0 {
			continue
		}
		found = true
		if ref := l.TLS.CertificateRefs[0]; ref.Group != "" || cmp.Or(ref.Kind, "Secret") != "Secret" || cmp.Or(ref.Namespace, gateway.Namespace) != gateway.Namespace {
			s.refuse(gateway, "no certificate is issued into %q: it must be a Secret in the Gateway's namespace", ref.Name)
		} else {
			s.add(gateway, ref.Name, strings.Fields(l.Hostname))
		}
	}
	if !found {
		s.refuse(gateway, "%s has no effect without an HTTPS listener that has a hostname and certificateRefs", wire.AnnotationIssuer)
	}
}

// add asks for hosts in a Secret. It leaves out those that do not belong to the namespace: the
// proxy answers a challenge for any host, so the CA would certify another tenant's.
func (s requestSet) add(obj plan.Object, secret string, hosts []string) {
	namespace, issuer := obj.GetNamespace(), obj.GetAnnotations()[wire.AnnotationIssuer]
	ca := obj.GetAnnotations()[ingress.AnnotationACME]
	if len(hosts) == 0 || len(validation.IsDNS1123Subdomain(secret)) > 0 {
		s.refuse(obj, "each certificate needs host names and the name of a Secret, but one has %q and %q", hosts, secret)
		return
	}
	grants := plan.Lookup[*corev1.ConfigMap](s.w, res.ConfigMaps, wire.IngressNamespace, wire.IngressGrantsName(namespace))
	key := [2]string{namespace, secret}
	for _, host := range hosts {
		r := s.all[key]
		if r == nil {
			r = &request{namespace: namespace, secret: secret, issuer: issuer, ca: ca, about: obj}
		}
		at, has := slices.BinarySearch(r.hosts, host)
		_, notIP := netip.ParseAddr(host)
		switch {
		case r.issuer != issuer:
			s.refuse(obj, "the Secret %s gets its certificate from the issuer %s, for %s: use another Secret", secret, r.issuer, r.about.GetName())
		case r.ca != ca:
			s.refuse(obj, "the Secret %s gets its certificate from another CA, for %s: use another Secret, or the same %s", secret, r.about.GetName(), ingress.AnnotationACME)
		case has:
		case strings.HasPrefix(host, "*."): // HTTP-01 cannot validate one, and it may cover other namespaces' hosts
			s.refuse(obj, "no certificate is issued for the wildcard %s: list the names, or provide the Secret yourself or with cert-manager", host)
		case notIP == nil || len(validation.IsDNS1123Subdomain(host)) > 0:
			s.refuse(obj, "%.253q is not a DNS name", host)
		case !wire.IsGranted(grants, wire.GrantedHosts, host): // not yet, or the ingress controller reports the conflict
		case len(r.hosts) == maxHosts:
			s.refuse(obj, "the Secret %s would have more than %d host names: use several Secrets", secret, maxHosts)
		case len(r.hosts) == 0 && s.counts[namespace] == maxPerNamespace:
			s.refuse(obj, "the namespace has %d certificates, which is the limit: put several host names into one Secret", maxPerNamespace)
		default:
			if len(r.hosts) == 0 {
				s.counts[namespace]++
			}
			r.hosts, s.all[key] = slices.Insert(r.hosts, at, host), r
		}
	}
}
