package ingress

import (
	"cmp"
	"fmt"
	"net/http"
	"slices"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/utils/ptr"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/shepherd-project/shepherd/api/wire"
)

// Kinds of the Gateway API.
const (
	KindGateway   = "Gateway"
	KindHTTPRoute = "HTTPRoute"
)

// maxPorts limits the ports of all Gateways together, beside 80 and 443. Each may need an entry for
// every host name; see listener.shield.
const maxPorts = 16

// GatewayClassReport says what became of a GatewayClass.
type GatewayClassReport struct {
	Object   *gatewayv1.GatewayClass
	Rejected *Problem
}

// GatewayReport says what became of a Gateway.
type GatewayReport struct {
	Object    *gatewayv1.Gateway
	Rejected  *Problem
	Listeners []*ListenerReport // in the order of the spec
}

// ListenerReport says what became of a listener. Each Problem is nil if all is well.
type ListenerReport struct {
	Spec *gatewayv1.Listener
	Port uint16
	// TakesHTTPRoutes is false if its protocol or its allowed kinds exclude them.
	TakesHTTPRoutes bool
	AttachedRoutes  int32

	Rejected, Conflict, BadReference *Problem

	gateway      *GatewayReport
	host         hostName
	certificates []certificate
	selector     labels.Selector // of namespaces, if it admits routes by one
	claim        *site           // of its host name, if it has one
	// refused is set if it is rejected for what may be protection. Then no other listener gets its requests.
	refused bool
}

// Usable reports whether the listener is served, and with more than a placeholder certificate.
func (l *ListenerReport) Usable() bool {
	return l.accepted() && (!l.wantsTLS() || slices.ContainsFunc(l.certificates, certificate.usable))
}

// accepted reports whether the listener is in the table.
func (l *ListenerReport) accepted() bool {
	return l.gateway.Rejected == nil && l.Rejected == nil && l.Conflict == nil
}

func (l *ListenerReport) wantsTLS() bool { return l.Spec.Protocol == gatewayv1.HTTPSProtocolType }

func (g *GatewayReport) finish() {
	for _, l := range g.Listeners {
		if l.claim != nil && l.claim.conflict != nil {
			l.Conflict = problemf(gatewayv1.ListenerReasonHostnameConflict, "%s", l.claim.conflict.Message)
		}
	}
}

// addGateways returns the Gateways of the proxy's classes.
func (b *builder) addGateways() map[Name]*GatewayReport {
	classes := map[string]*GatewayClassReport{}
	for _, class := range oldestFirst(b.GatewayClasses) {
		if class.Spec.ControllerName != wire.IngressController {
			continue
		}
		r := &GatewayClassReport{Object: class}
		if class.Spec.ParametersRef != nil {
			r.Rejected = problemf(gatewayv1.GatewayClassReasonInvalidParameters,
				"spec.parametersRef is not supported. The proxy's settings are annotations of the IngressClass %s", wire.IngressClass)
		}
		classes[class.Name], b.out.GatewayClasses = r, append(b.out.GatewayClasses, r)
	}
	gateways := map[Name]*GatewayReport{}
	var listeners []*ListenerReport
	for _, g := range oldestFirst(b.Gateways) {
		if class := classes[string(g.Spec.GatewayClassName)]; class != nil {
			r := b.newGateway(g, class)
			gateways[Name{Namespace: g.Namespace, Name: g.Name}], b.out.Gateways = r, append(b.out.Gateways, r)
			listeners = append(listeners, r.Listeners...)
		}
	}
	b.assignPorts(listeners)
	return gateways
}

func (b *builder) newGateway(g *gatewayv1.Gateway, class *GatewayClassReport) *GatewayReport {
	r := &GatewayReport{Object: g, Rejected: rejectGateway(g, class)}
	cost := usage{rules: len(g.Spec.Listeners)}
	for _, l := range g.Spec.Listeners {
		cost.nameBytes += nameBytes(string(ptr.Deref(l.Hostname, "")))
		for _, ref := range ptr.Deref(l.TLS, gatewayv1.ListenerTLSConfig{}).CertificateRefs {
			cost.nameBytes += nameBytes(string(ref.Name))
		}
	}
	tooMany := b.charge(g.Namespace, cost)
	r.Rejected = cmp.Or(r.Rejected, tooMany)
	hasParameters := g.Spec.Infrastructure != nil && g.Spec.Infrastructure.ParametersRef != nil
	protected := class.Rejected != nil || findProtection("this Gateway", g.Annotations, false) != nil || hasParameters
	verifiesClients := g.Spec.TLS != nil && g.Spec.TLS.Frontend != nil
	for i := range g.Spec.Listeners {
		l := b.newListener(r, &g.Spec.Listeners[i])
		needsClientCertificates := verifiesClients && l.wantsTLS()
		l.refused = l.refused || protected || needsClientCertificates
		r.Listeners = append(r.Listeners, l)
		if l.host.name != anyHost && l.TakesHTTPRoutes && tooMany == nil {
			b.claimHost(l)
		}
	}
	return r
}

// claimHost adds the site of a listener's own host name. An accepted one gets its port later.
func (b *builder) claimHost(l *ListenerReport) {
	g := l.gateway.Object
	l.claim = &site{object: g, host: l.host, owner: g.Namespace, isolated: true, wantsTLS: l.wantsTLS(), certificates: l.certificates}
	if l.refused {
		l.claim.port, l.claim.rules = l.Port, refuseHost(g, "Gateway/"+g.Namespace+"/"+g.Name, http.StatusInternalServerError)
	}
	b.sites = append(b.sites, l.claim)
}

func rejectGateway(g *gatewayv1.Gateway, class *GatewayClassReport) *Problem {
	unsupported := func(reason gatewayv1.GatewayConditionReason, field string) *Problem {
		return problemf(reason, "spec.%s is not supported. Remove it", field)
	}
	spec := &g.Spec
	switch {
	case class.Rejected != nil:
		return problemf(gatewayv1.GatewayReasonInvalidParameters, "GatewayClass %s is not accepted: %s", class.Object.Name, class.Rejected.Message)
	case len(spec.Addresses) > 0:
		return problemf(gatewayv1.GatewayReasonUnsupportedAddress, "spec.addresses is not supported: all Gateways share the proxy's addresses. Remove it")
	case spec.Infrastructure != nil && spec.Infrastructure.ParametersRef != nil:
		return unsupported(gatewayv1.GatewayReasonInvalidParameters, "infrastructure.parametersRef")
	case spec.TLS != nil && (spec.TLS.Frontend != nil || spec.TLS.Backend != nil):
		return unsupported(gatewayv1.GatewayReasonInvalid, "tls (client certificates)")
	case spec.AllowedListeners != nil && spec.AllowedListeners.Namespaces != nil &&
		ptr.Deref(spec.AllowedListeners.Namespaces.From, gatewayv1.NamespacesFromNone) != gatewayv1.NamespacesFromNone:
		return unsupported(gatewayv1.GatewayReasonInvalid, "allowedListeners")
	case spec.DefaultScope == gatewayv1.GatewayDefaultScopeAll:
		return unsupported(gatewayv1.GatewayReasonInvalid, "defaultScope")
	}
	if found := findProtection("this Gateway", g.Annotations, false); found != nil {
		return &found.Problem
	}
	return nil
}

func (b *builder) newListener(g *GatewayReport, spec *gatewayv1.Listener) *ListenerReport {
	l := &ListenerReport{Spec: spec, Port: uint16(spec.Port), gateway: g, host: hostName{name: cmp.Or(string(ptr.Deref(spec.Hostname, "")), anyHost)}}
	if spec.Protocol != gatewayv1.HTTPProtocolType && spec.Protocol != gatewayv1.HTTPSProtocolType {
		l.Rejected = problemf(gatewayv1.ListenerReasonUnsupportedProtocol, "Protocol %s is not supported. Use HTTP or HTTPS", spec.Protocol)
		return l
	}
	l.readAllowedRoutes()
	if int32(l.Port) != spec.Port || !b.out.Settings.allowsPort(l.Port) {
		l.Rejected = problemf(gatewayv1.ListenerReasonPortUnavailable, "Port %d is not open to Gateways. An administrator can add it to the annotation %s of the IngressClass %s",
			spec.Port, wire.AnnotationGatewayPorts, wire.IngressClass)
	}
	if spec.Filters != nil && len(spec.Filters.Requests) > 0 {
		l.Rejected = problemf(gatewayv1.ListenerReasonUnsupportedValue, "A listener's filters are not supported. Remove them")
		l.refused = true
	}
	if l.wantsTLS() {
		b.readListenerTLS(l)
	}
	return l
}

func (l *ListenerReport) readAllowedRoutes() {
	allowed := ptr.Deref(l.Spec.AllowedRoutes, gatewayv1.AllowedRoutes{})
	l.TakesHTTPRoutes = len(allowed.Kinds) == 0
	for _, kind := range allowed.Kinds {
		if ptr.Deref(kind.Group, gatewayv1.GroupName) == gatewayv1.GroupName && kind.Kind == KindHTTPRoute {
			l.TakesHTTPRoutes = true
		} else {
			l.BadReference = problemf(gatewayv1.ListenerReasonInvalidRouteKinds, "Routes of the kind %s are not supported. Use HTTPRoute", kind.Kind)
		}
	}
	if allowed.Namespaces != nil && ptr.Deref(allowed.Namespaces.From, "") == gatewayv1.NamespacesFromSelector {
		var err error
		if l.selector, err = metav1.LabelSelectorAsSelector(allowed.Namespaces.Selector); err != nil {
			l.selector, l.Rejected = labels.Nothing(), problemf(gatewayv1.ListenerReasonUnsupportedValue, "allowedRoutes.namespaces.selector: %v", err)
		}
	}
}

// admits reports whether the listener takes HTTPRoutes from a namespace.
func (b *builder) admits(l *ListenerReport, namespace string) bool {
	if !l.TakesHTTPRoutes {
		return false
	} else if l.selector != nil {
		return b.NamespaceLabels == nil || l.selector.Matches(labels.Set(b.NamespaceLabels(namespace)))
	}
	from := gatewayv1.NamespacesFromSame
	if allowed := l.Spec.AllowedRoutes; allowed != nil && allowed.Namespaces != nil {
		from = ptr.Deref(allowed.Namespaces.From, from)
	}
	if from == gatewayv1.NamespacesFromSame {
		return namespace == l.gateway.Object.Namespace
	}
	return from == gatewayv1.NamespacesFromAll
}

func (b *builder) readListenerTLS(l *ListenerReport) {
	config, namespace := ptr.Deref(l.Spec.TLS, gatewayv1.ListenerTLSConfig{}), l.gateway.Object.Namespace
	if len(config.Options) > 0 || ptr.Deref(config.Mode, gatewayv1.TLSModeTerminate) != gatewayv1.TLSModeTerminate {
		l.Rejected = problemf(gatewayv1.ListenerReasonUnsupportedValue, "tls.options and the mode Passthrough are not supported. Remove them")
		l.refused = true
	}
	if len(config.CertificateRefs) == 0 {
		l.BadReference = problemf(gatewayv1.ListenerReasonInvalidCertificateRef, "An HTTPS listener needs tls.certificateRefs")
	}
	for _, ref := range config.CertificateRefs {
		secret := referenced(namespace, ref.Namespace, ref.Name)
		switch {
		case ptr.Deref(ref.Group, "") != "" || ptr.Deref(ref.Kind, "Secret") != "Secret":
			l.BadReference = problemf(gatewayv1.ListenerReasonInvalidCertificateRef, "Certificate %s is not a Secret", ref.Name)
		case !b.permits(KindGateway, namespace, "Secret", secret):
			l.BadReference = problemf(gatewayv1.ListenerReasonRefNotPermitted, "No ReferenceGrant in namespace %s lets this Gateway use Secret %s", secret.Namespace, secret.Name)
		case l.gateway.Rejected == nil && l.Rejected == nil: // nodes get no Secret that they cannot use
			c := b.certificate(secret, l.host.name)
			l.certificates = append(l.certificates, c)
			l.BadReference = cmp.Or(c.problem(string(gatewayv1.ListenerReasonInvalidCertificateRef)), l.BadReference)
		}
	}
}

// assignPorts gives each port one protocol. Listeners with a recorded port come first, so that no
// edit of an older Gateway takes it away. A listener that waits for its certificate opens its port.
func (b *builder) assignPorts(listeners []*ListenerReport) {
	item := func(l *ListenerReport) string { return fmt.Sprintf("%d/%s", l.Port, l.Spec.Protocol) }
	var recorded, others []*ListenerReport
	for _, l := range listeners {
		if l.Rejected != nil || l.gateway.Rejected != nil {
			continue
		} else if b.out.Recorded[l.gateway.Object.Namespace][grantedPorts].Has(item(l)) {
			recorded = append(recorded, l)
		} else {
			others = append(others, l)
		}
	}
	secure := map[uint16]bool{PortHTTP: false, PortHTTPS: true}
	for _, l := range slices.Concat(recorded, others) {
		wantsTLS := l.wantsTLS()
		switch hasTLS, taken := secure[l.Port]; {
		case taken && hasTLS != wantsTLS:
			l.Conflict = problemf(gatewayv1.ListenerReasonProtocolConflict, "Port %d does not serve %s, and all Gateways and Ingresses share it. Choose another port", l.Port, l.Spec.Protocol)
		case !taken && len(secure) >= maxPorts+2:
			l.Rejected = problemf(gatewayv1.ListenerReasonPortUnavailable, "The Gateways of this cluster have %d ports beside 80 and 443, which is the limit. Share a port", maxPorts)
		default:
			secure[l.Port], b.tls[l.Port] = wantsTLS, wantsTLS
			b.out.Grant(l.gateway.Object.Namespace, grantedPorts, item(l))
			if l.claim != nil {
				l.claim.port = l.Port
			}
		}
	}
}
