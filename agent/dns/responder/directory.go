package responder

import (
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/net/dns/dnsmessage"
)

const (
	// ttl of what the cluster itself answers, in seconds. Clients that keep an
	// answer longer than that meet pods that are gone.
	ttl = 5
	// schema is the version of the Kubernetes DNS specification.
	schema = "1.0.1"
)

// directory is the names of the cluster, ready to be looked up. It never changes.
type directory struct {
	domain     string // with a dot at its end
	services   map[serviceKey]*Service
	namespaces map[string]bool
	addresses  map[netip.Addr]*Service
	endpoints  map[netip.Addr][]endpointOf
	shared     map[*Service]bool // those with one address under several hostnames
	networks   []netip.Prefix
}

type serviceKey struct{ namespace, name string }

// endpointOf is an endpoint of a Service that has no address.
type endpointOf struct {
	service *Service
	index   int
}

func newDirectory(n *Names) *directory {
	d := &directory{
		domain: strings.ToLower(strings.Trim(n.Domain, ".")) + ".", networks: n.Networks,
		services:   make(map[serviceKey]*Service, len(n.Services)),
		addresses:  make(map[netip.Addr]*Service, len(n.Services)),
		namespaces: map[string]bool{}, endpoints: map[netip.Addr][]endpointOf{}, shared: map[*Service]bool{},
	}
	for i := range n.Services {
		s := &n.Services[i]
		d.services[serviceKey{s.Namespace, s.Name}] = s
		d.namespaces[s.Namespace] = true
		if s.Address.IsValid() {
			d.addresses[s.Address] = s
		}
		if s.Secondary.IsValid() {
			d.addresses[s.Secondary] = s
		}
		for j, e := range s.Endpoints {
			others := d.endpoints[e.Address]
			if n := len(others); n > 0 && others[n-1].service == s {
				d.shared[s] = true
			}
			d.endpoints[e.Address] = append(others, endpointOf{s, j})
		}
	}
	return d
}

// result is what there is to say about a name.
type result struct {
	code dnsmessage.RCode
	own  bool // it is the cluster's to say
	// answers without a name are about the one that was asked for.
	answers   []dnsmessage.Resource
	authority *dnsmessage.Resource // says how long it is good that there is nothing
	// alias is another name, outside of the cluster or not, that has the answer.
	alias string
}

var (
	noData = result{}
	noName = result{code: dnsmessage.RCodeNameError}
)

// find looks up a name in lower case, with a dot at its end. It is false for
// names that are not the cluster's.
func (d *directory) find(name string, t dnsmessage.Type) (r result, ok bool) {
	if a, ok := parseReverse(name); ok {
		r, ok = d.findAddress(a, t)
		r.own = ok
		return r, ok
	}
	rest, ok := strings.CutSuffix(name, d.domain)
	if !ok || rest != "" && !strings.HasSuffix(rest, ".") {
		return result{}, false
	}
	r = d.findBelow(strings.TrimSuffix(rest, "."), t)
	r.own = true
	if len(r.answers) == 0 && r.alias == "" {
		r.authority = &dnsmessage.Resource{Header: dnsmessage.ResourceHeader{Name: toName(d.domain), TTL: ttl}, Body: d.soa()}
	}
	return r, true
}

// findBelow looks up what stands before the cluster's domain.
func (d *directory) findBelow(name string, t dnsmessage.Type) result {
	rest, kind := lastLabel(name)
	switch {
	case kind == "":
		return d.apex(t)
	case kind == "svc":
		return d.findService(rest, t)
	case kind == "pod":
		return findPod(rest, t)
	case name != "dns-version":
		return noName
	case t == dnsmessage.TypeTXT:
		return answers(&dnsmessage.TXTResource{TXT: []string{schema}})
	}
	return noData
}

// lastLabel splits "a.b.c" into "a.b" and "c".
func lastLabel(name string) (rest, label string) {
	i := strings.LastIndexByte(name, '.')
	return name[:max(i, 0)], name[i+1:]
}

func answers(bodies ...dnsmessage.ResourceBody) result {
	var r result
	for _, b := range bodies {
		r.answers = append(r.answers, dnsmessage.Resource{Body: b})
	}
	return r
}

func (d *directory) apex(t dnsmessage.Type) result {
	switch t {
	case dnsmessage.TypeSOA:
		return answers(d.soa())
	case dnsmessage.TypeNS:
		return answers(&dnsmessage.NSResource{NS: d.server()})
	}
	return noData
}

// server is the name of what answers.
func (d *directory) server() dnsmessage.Name { return toName("kube-dns.kube-system.svc." + d.domain) }

// soa says how long it is good that there is no such name.
func (d *directory) soa() *dnsmessage.SOAResource {
	return &dnsmessage.SOAResource{NS: d.server(), MBox: toName("hostmaster." + d.domain), Serial: 1, Refresh: 7200, Retry: 1800, Expire: 86400, MinTTL: ttl}
}

// toName returns the root for what is no name.
func toName(s string) dnsmessage.Name {
	n, err := dnsmessage.NewName(s)
	if err != nil {
		return dnsmessage.MustNewName(".")
	}
	return n
}

// findService looks up what stands before "svc": [[_PORT._PROTOCOL | HOSTNAME].SERVICE.]NAMESPACE.
func (d *directory) findService(name string, t dnsmessage.Type) result {
	rest, namespace := lastLabel(name)
	if namespace == "" || rest == "" && d.namespaces[namespace] {
		return noData
	}
	rest, service := lastLabel(rest)
	s := d.services[serviceKey{namespace, service}]
	switch {
	case s == nil:
		return noName
	case s.External != "" && rest == "":
		return result{alias: strings.ToLower(strings.TrimSuffix(s.External, ".")) + "."}
	case s.External != "":
		return noName
	case strings.HasPrefix(rest, "_") || rest == "" && t == dnsmessage.TypeSRV:
		return d.findPort(s, rest, t)
	case s.Address.IsValid():
		if rest != "" {
			return noName
		}
		return addressesOf(t, s.Address, s.Secondary)
	}
	var found []netip.Addr
	for i := range s.Endpoints {
		if e := &s.Endpoints[i]; rest == "" || rest == e.hostname() {
			found = append(found, e.Address)
		}
	}
	if len(found) == 0 {
		return noName
	}
	if d.shared[s] { // an answer has each record once
		slices.SortFunc(found, netip.Addr.Compare)
		found = slices.Compact(found)
	}
	return addressesOf(t, found...)
}

// hostname names an endpoint within its Service, also one that has no name.
func (e *Endpoint) hostname() string {
	if e.Hostname != "" {
		return e.Hostname
	}
	name := strings.NewReplacer(".", "-", ":", "-").Replace(e.Address.String())
	if strings.HasSuffix(name, "-") { // a label must not end with a hyphen
		name += "0"
	}
	return name
}

func addressesOf(t dnsmessage.Type, list ...netip.Addr) result {
	var r result
	for _, a := range list {
		switch {
		case t == dnsmessage.TypeA && a.Is4():
			r.answers = append(r.answers, dnsmessage.Resource{Body: &dnsmessage.AResource{A: a.As4()}})
		case t == dnsmessage.TypeAAAA && a.Is6():
			r.answers = append(r.answers, dnsmessage.Resource{Body: &dnsmessage.AAAAResource{AAAA: a.As16()}})
		}
	}
	return r
}

// findPort looks up _PORT._PROTOCOL of a Service; "" stands for all its ports.
func (d *directory) findPort(s *Service, name string, t dnsmessage.Type) result {
	port, protocol, _ := strings.Cut(name, ".")
	var r result
	type record struct {
		target string
		port   uint16
	}
	found, listed := false, map[record]bool{} // a dual-stack pod is two endpoints with one hostname
	add := func(ports []Port, target string) {
		for _, p := range ports {
			if name != "" && (p.Name == "" || port != "_"+p.Name || protocol != "_"+p.Protocol) {
				continue
			}
			found = true
			if t == dnsmessage.TypeSRV && !listed[record{target, p.Number}] {
				listed[record{target, p.Number}] = true
				r.answers = append(r.answers, dnsmessage.Resource{Body: &dnsmessage.SRVResource{Weight: 100, Port: p.Number, Target: toName(target)}})
			}
		}
	}
	full := d.name(s)
	if s.Address.IsValid() {
		add(s.Ports, full)
	}
	for i := range s.Endpoints {
		add(s.Endpoints[i].Ports, s.Endpoints[i].hostname()+"."+full)
	}
	if !found && (name != "" || !s.Address.IsValid() && len(s.Endpoints) == 0) {
		return noName
	}
	return r
}

func (d *directory) name(s *Service) string { return s.Name + "." + s.Namespace + ".svc." + d.domain }

// findPod looks up ADDRESS.NAMESPACE, with hyphens for dots or colons, which says its own answer.
func findPod(name string, t dnsmessage.Type) result {
	rest, namespace := lastLabel(name)
	if namespace == "" || rest == "" {
		return noData
	}
	a, err := netip.ParseAddr(strings.ReplaceAll(rest, "-", "."))
	if err != nil {
		a, err = netip.ParseAddr(strings.ReplaceAll(rest, "-", ":"))
	}
	if err != nil || strings.ContainsAny(rest, ":%") {
		return noName
	}
	return addressesOf(t, a)
}

// parseReverse returns the address of a name in in-addr.arpa, which has a label for each byte, or in
// ip6.arpa, which has one for each half byte. The last comes first.
func parseReverse(name string) (netip.Addr, bool) {
	size, bits, base := 4, 8, 10
	reverse, ok := strings.CutSuffix(name, ".in-addr.arpa.")
	if !ok {
		size, bits, base = 16, 4, 16
		reverse, ok = strings.CutSuffix(name, ".ip6.arpa.")
	}
	if !ok || strings.Count(reverse, ".")+1 != size*8/bits {
		return netip.Addr{}, false
	}
	b := make([]byte, size)
	for i, label := range strings.Split(reverse, ".") {
		n, err := strconv.ParseUint(label, base, bits)
		if err != nil {
			return netip.Addr{}, false
		}
		b[size-1-i*bits/8] |= byte(n) << (i * bits % 8)
	}
	return netip.AddrFromSlice(b)
}

// findAddress looks up the names of an address.
func (d *directory) findAddress(a netip.Addr, t dnsmessage.Type) (result, bool) {
	var names []dnsmessage.ResourceBody
	if s := d.addresses[a]; s != nil {
		names = append(names, &dnsmessage.PTRResource{PTR: toName(d.name(s))})
	}
	for _, e := range d.endpoints[a] {
		names = append(names, &dnsmessage.PTRResource{PTR: toName(e.service.Endpoints[e.index].hostname() + "." + d.name(e.service))})
	}
	switch {
	case len(names) > 0 && t == dnsmessage.TypePTR:
		return answers(names...), true
	case len(names) > 0:
		return noData, true
	}
	for _, n := range d.networks {
		if n.Contains(a) {
			return noName, true
		}
	}
	return result{}, false
}
