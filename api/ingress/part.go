package ingress

import (
	"cmp"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/shepherd-project/shepherd/api/ingress/routetable"
)

// A part is the result of one scope. It is immutable.
type part struct {
	scope
	// out has the reports and hosts of only this scope. Its sets also have the items of the shared one.
	out *Result
	// open has the ports that this part asks for. Its table has 80 and 443 in any case.
	open map[uint16]bool
	// usage and attached are what it adds to the shared part. attached has the routes of each listener.
	usage    map[string]usage
	attached []int32
	// entangled is as in builder.
	entangled bool

	// reads are the objects that it has looked up.
	reads map[reference]bool
	// Strictly between these times, no certificate of the part becomes valid or expires. Zero is no limit.
	from, until time.Time
}

// A Source is a kind of object that Input has a function for.
type Source int

// The Sources. The name of a namespace is in Name.Name.
const (
	SourceService Source = iota
	SourceSecret
	SourceNamespace
)

type reference struct {
	source Source
	name   Name
}

// within returns the input with only the routes of a scope, and without records.
func (in Input) within(s scope) *Input {
	in.Ingresses, in.HTTPRoutes, in.OtherRoutes, in.Records = nil, nil, nil, nil
	for _, r := range s.routes {
		switch object := r.object.(type) {
		case *networkingv1.Ingress:
			in.Ingresses = append(in.Ingresses, object)
		case *gatewayv1.HTTPRoute:
			in.HTTPRoutes = append(in.HTTPRoutes, object)
		}
	}
	return &in
}

// newPart builds the input, which has the routes of own.
func newPart(in *Input, recorded map[string]Grants, own scope) *part {
	p := &part{scope: own, reads: map[reference]bool{}}
	p.recordReads(in)
	b := newBuilder(in, recorded)
	b.partial = true
	p.out = b.build()
	p.out.Recorded = nil
	p.open, p.usage, p.entangled = b.tls, b.usage, b.entangled()
	for _, g := range p.out.Gateways {
		for _, l := range g.Listeners {
			p.attached = append(p.attached, l.AttachedRoutes)
		}
	}
	for _, pair := range b.keyPairs {
		if pair.Err == nil && !in.Now.IsZero() {
			p.noteDate(pair.notBefore.Add(-clockSkew), in.Now)
			p.noteDate(pair.notAfter, in.Now)
		}
	}
	return p
}

// recordReads wraps the functions of the input.
func (p *part) recordReads(in *Input) {
	source := *in
	read := func(source Source, name Name) { p.reads[reference{source, name}] = true }
	in.Service = func(name Name) *corev1.Service {
		read(SourceService, name)
		return source.Service(name)
	}
	in.KeyPair = func(name Name) KeyPair {
		read(SourceSecret, name)
		return source.KeyPair(name)
	}
	if source.LastGood != nil {
		in.LastGood = func(name Name) KeyPair {
			read(SourceSecret, LastGoodName(name))
			read(SourceNamespace, Name{Name: name.Namespace}) // a copy belongs to one UID
			return source.LastGood(name)
		}
	}
	if source.NamespaceGone != nil {
		in.NamespaceGone = func(name string) bool {
			read(SourceNamespace, Name{Name: name})
			return source.NamespaceGone(name)
		}
	}
	if source.NamespaceLabels != nil {
		in.NamespaceLabels = func(name string) map[string]string {
			read(SourceNamespace, Name{Name: name})
			return source.NamespaceLabels(name)
		}
	}
}

func (p *part) noteDate(date, now time.Time) {
	if !date.After(now) && date.After(p.from) {
		p.from = date
	}
	if !date.Before(now) && (p.until.IsZero() || date.Before(p.until)) {
		p.until = date
	}
}

// outdated reports whether the part depends on one of the changed objects, or on the time that has passed.
func (p *part) outdated(changed map[reference]bool, now time.Time) bool {
	tooEarly := !p.from.IsZero() && !now.After(p.from)
	tooLate := !p.until.IsZero() && !now.Before(p.until)
	if tooEarly || tooLate {
		return true
	}
	few, many := changed, p.reads
	if len(few) > len(many) {
		few, many = many, few
	}
	for ref := range few {
		if many[ref] {
			return true
		}
	}
	return false
}

// subtract removes what the shared part has too.
func (p *part) subtract(shared *part) {
	for namespace, cost := range shared.usage {
		p.usage[namespace] = p.usage[namespace].minus(cost)
	}
	for i, routes := range shared.attached {
		p.attached[i] -= routes
	}
	hosts, objects := map[string]bool{}, map[any]bool{}
	for _, host := range p.hosts {
		hosts[host] = true
	}
	for _, r := range p.routes {
		objects[r.object] = true
	}
	out := p.out
	out.Ingresses = slices.DeleteFunc(out.Ingresses, func(r *IngressReport) bool { return !objects[r.Object] })
	out.HTTPRoutes = slices.DeleteFunc(out.HTTPRoutes, func(r *RouteReport) bool { return !objects[r.Object] })
	for i := range out.Table.Listeners {
		l := &out.Table.Listeners[i]
		l.Hosts = slices.DeleteFunc(l.Hosts, func(h *routetable.Host) bool { return !hosts[cmp.Or(h.Name, anyHost)] })
	}
}
