// Package ingress turns Ingresses and Gateway API objects into the routing table of the built-in
// proxy, and into a report on each object. It is pure. The leader runs it for status and grants, and
// each ingress node for its table, so a route change reaches the proxies without the leader.
//
// Build works in three steps:
//
//  1. Each object becomes sites: what it adds to one host name on one port (ingress.go, gateway.go,
//     httproute.go).
//  2. Each host name gets one owning namespace, and the sites of others are dropped (owners.go).
//  3. The remaining sites are merged into listeners (assemble.go), with the rules of each host in one
//     order (order.go).
//
// Servers and nodes call it through a Tracker, which builds only the routes that a change can affect (tracker.go).
// So a new way for one route to affect another needs its host name in scope.go, or must set builder.entangled.
//
// Findings, drills and restores read their sites from the same table (published.go, probeurl.go).
//
// The warnings for an applied object are the reports of the same Build (warnings.go).
//
// The annotations of ingress-nginx and Traefik are translated by one table (annotationtable.go).
//
// Endpoints change far more often than routes, so they are added separately (endpoints.go).
//
// A refused route stays in the table as an error response. If it were left out, a shorter path of
// another object could serve the same requests without the protection that it asked for (refusal.go).
// A host that asks for TLS keeps it whatever happens to its Secret (tls.go, certificates.go).
package ingress

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/shepherd-project/shepherd/api/ingress/cowmap"
	"github.com/shepherd-project/shepherd/api/ingress/routetable"
)

// The ports of Ingresses. They never change their protocol.
const (
	PortHTTP  = 80
	PortHTTPS = 443
)

// Name is the name of an object in a namespace.
type Name = types.NamespacedName

// Input is the state of a cluster. Build only reads it, and the order of its lists does not matter.
type Input struct {
	IngressClasses  []*networkingv1.IngressClass
	Ingresses       []*networkingv1.Ingress
	GatewayClasses  []*gatewayv1.GatewayClass
	Gateways        []*gatewayv1.Gateway
	HTTPRoutes      []*gatewayv1.HTTPRoute
	ReferenceGrants []*gatewayv1.ReferenceGrant
	// OtherRoutes only get reports.
	OtherRoutes []*OtherRoute
	// Records are the ConfigMaps in wire.IngressNamespace that have wire.LabelIngress.
	Records []*corev1.ConfigMap

	// Service returns a Service, or nil.
	Service func(Name) *corev1.Service
	// KeyPair returns ParseSecret of a Secret.
	KeyPair func(Name) KeyPair
	// LastGood returns the last good certificate of a Secret; see LastGoodName. It may be nil.
	LastGood func(Name) KeyPair
	// Now is compared with the dates of certificates, unless it is zero.
	Now time.Time
	// NamespaceGone reports whether a namespace no longer exists. If it is nil, all exist.
	NamespaceGone func(string) bool
	// NamespaceLabels returns the labels of a namespace. If it is nil, every selector matches.
	NamespaceLabels func(string) map[string]string
	// SessionIdleTimeout returns sessionPersistence.idleTimeout of a rule of one of HTTPRoutes, or "".
	// Gateway API v1.6 has removed that field from its types. If the function is nil, no rule has one.
	SessionIdleTimeout func(route Name, rule int) gatewayv1.Duration
}

// Result is what Build has decided.
type Result struct {
	// Table has no Backends; see Endpoints.
	Table *routetable.Table
	// Backends are the Service ports that the table refers to, by its keys.
	Backends cowmap.Map[string, ServicePort]
	// Services are those that Build has asked for, and Secrets those in use, whether they exist or not.
	Services, Secrets cowmap.Set[Name]
	// Grants are what each namespace uses now, and Recorded what Input.Records had.
	Grants, Recorded map[string]Grants
	Settings         Settings

	// The reports cover the objects of the proxy's classes, oldest first.
	Ingresses      []*IngressReport
	GatewayClasses []*GatewayClassReport
	Gateways       []*GatewayReport
	HTTPRoutes     []*RouteReport
	OtherRoutes    map[*OtherRoute][]*ParentReport
}

// InUse reports whether any object names the proxy.
func (r *Result) InUse() bool { return len(r.Ingresses)+len(r.Gateways) > 0 }

// A Problem is the reason and the message of a condition or an event.
type Problem struct {
	Reason, Message string
	// absentService says that a Service does not exist. Gateway API has the same Reason for a missing port.
	absentService bool
}

func problemf[R ~string](reason R, format string, args ...any) *Problem {
	return &Problem{Reason: string(reason), Message: fmt.Sprintf(format, args...)}
}

// builder is the state of one call of Build.
type builder struct {
	*Input
	out   *Result
	sites []*site
	// guards protect the hosts that other objects of their namespace serve; see addGuards.
	guards []*site
	usage  map[string]usage // by namespace
	total  usage
	// tls says for each port in use whether it has TLS.
	tls map[uint16]bool
	// services, keyPairs, passwords and permissions are filled on first use.
	keyPairs    map[Name]KeyPair
	passwords   map[Name]Passwords
	services    map[Name]service
	permissions map[permission]bool
	// compiled has the expressions that findCovers has needed.
	compiled map[string]compiledPath
	// noted is the namespace whose Ingresses are searched for overlaps, which only warnings tell.
	noted string
	// partial says that the input may lack routes, which could open the ports 80 and 443.
	partial bool
	// limited is set once a limit has refused something.
	limited bool
	// keepsWildcard is set if one stays with a namespace that is gone, only because a route waits for a name below it.
	keepsWildcard bool
}

// entangled reports whether routes have affected each other, although they may share no host name.
func (b *builder) entangled() bool { return b.limited || b.keepsWildcard || len(b.guards) > 0 }

func newBuilder(in *Input, recorded map[string]Grants) *builder {
	n := len(in.Ingresses) + len(in.HTTPRoutes)
	b := &builder{Input: in, usage: map[string]usage{}, keyPairs: map[Name]KeyPair{}, passwords: map[Name]Passwords{}, tls: map[uint16]bool{}, services: make(map[Name]service, n), out: &Result{
		Grants: map[string]Grants{}, Recorded: recorded, Settings: readSettings(in.IngressClasses),
	}}
	b.compiled = map[string]compiledPath{}
	b.out.Table = b.out.Settings.table()
	b.out.Table.Challenges = readChallenges(in.Records)
	return b
}

// Build computes the table and the reports. Equal inputs give equal results.
func Build(in *Input) *Result { return newBuilder(in, readGrants(in.Records)).build() }

func (b *builder) build() *Result {
	b.addIngresses()
	gateways := b.addGateways()
	b.addHTTPRoutes(gateways)
	b.rejectOtherRoutes(gateways)
	owners := b.assignOwners()
	for _, r := range b.out.Gateways {
		r.finish()
	}
	for _, r := range b.out.HTTPRoutes {
		r.finish()
	}
	b.grantSecrets()
	b.assemble(owners)
	for _, r := range b.out.Ingresses {
		r.finish()
	}
	return b.out
}

// oldestFirst returns a sorted copy.
func oldestFirst[T metav1.Object](objects []T) []T {
	return slices.SortedFunc(slices.Values(objects), func(a, b T) int { return compareAge(a, b) })
}

func compareAge(a, b metav1.Object) int {
	if c := a.GetCreationTimestamp().Compare(b.GetCreationTimestamp().Time); c != 0 {
		return c
	}
	return cmp.Or(cmp.Compare(a.GetNamespace(), b.GetNamespace()), cmp.Compare(a.GetName(), b.GetName()))
}
