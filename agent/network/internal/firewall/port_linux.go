package firewall

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
)

// Block is how the firewalls hinder connections to a port. It is zero if they admit all clients.
type Block struct {
	Closed        bool // they admit none
	Cause, Remedy string
}

// CheckPort follows the first packet of a TCP connection from another machine through the input chains.
// own is the name of the agent's table, and etc the directory with the firewalls' configuration.
func CheckPort(ctx context.Context, own, etc, address string) (Block, error) {
	p, err := newSYN(ctx, address)
	if p == nil {
		return Block{}, err
	}
	tables, err := (&Keeper{Own: own, detailed: true}).read()
	if err != nil {
		return Block{}, err
	}
	var closed, limited []*trace
	for _, t := range tables {
		for _, b := range t.bases {
			if b.hook != "input" || (!t.dual && t.ipv6 != p.to.Addr().Is6()) {
				continue
			}
			tr := &trace{table: t, base: b, syn: p, fates: map[string]fate{}}
			switch f := tr.run(); {
			case tr.err != nil:
				return Block{}, fmt.Errorf("read %s: %w", t.name, tr.err)
			case !f.accepted:
				closed = append(closed, tr)
			case f.denied && t.defaultDeny(b) != nowhere: // a list of banned clients is no hindrance
				limited = append(limited, tr)
			}
		}
	}
	if len(closed) > 0 {
		cause := fmt.Sprintf("the firewall blocks TCP port %d in %s", p.to.Port(), chainNames(closed))
		return Block{Closed: true, Cause: cause, Remedy: advise(closed, etc)}, nil
	}
	if len(limited) > 0 {
		cause := fmt.Sprintf("the firewall may admit only some clients to TCP port %d in %s", p.to.Port(), chainNames(limited))
		return Block{Cause: cause, Remedy: advise(limited, etc)}, nil
	}
	return Block{}, nil
}

func chainNames(traces []*trace) string {
	var names []string
	for _, tr := range traces {
		names = append(names, "chain "+tr.table.name+" "+tr.base.name)
	}
	return strings.Join(names, " and ")
}

// syn is the first packet of a connection. Its source address is unknown.
type syn struct {
	to   netip.AddrPort
	link net.Interface
}

const (
	clientPort = 40000 // a usual one
	flagSYN    = 0x02
	stateNew   = 8 // the bit in the masks of both nftables and iptables
)

// newSYN returns nil if no other machine can send one. For an address behind NAT, it takes the first interface.
func newSYN(ctx context.Context, address string) (*syn, error) {
	host, portText, err := net.SplitHostPort(address)
	if err != nil {
		return nil, err
	}
	port, err := strconv.ParseUint(portText, 10, 16)
	if err != nil {
		return nil, err
	}
	ips, err := net.DefaultResolver.LookupNetIP(ctx, "ip", host)
	if err != nil {
		return nil, err
	}
	want := ips[0].Unmap()
	links, err := net.Interfaces()
	if err != nil || want.IsLoopback() {
		return nil, err
	}
	var first *syn
	for _, link := range links {
		addresses, err := link.Addrs()
		if err != nil {
			return nil, err
		}
		for _, a := range addresses {
			prefix, err := netip.ParsePrefix(a.String())
			ip := prefix.Addr()
			if err != nil || link.Flags&net.FlagLoopback != 0 || !ip.IsGlobalUnicast() || ip.Is6() != want.Is6() {
				continue
			}
			p := &syn{to: netip.AddrPortFrom(ip, uint16(port)), link: link}
			if ip == want {
				return p, nil
			}
			if first == nil {
				first = p
			}
		}
	}
	return first, nil
}

// linkName is padded as the kernel pads it.
func (p *syn) linkName() []byte {
	name := make([]byte, 16)
	copy(name, p.link.Name)
	return name
}

// match says whether a rule applies to the packet. The minimum of two is their conjunction.
type match int

const (
	never match = iota
	perhaps
	always
)

func matchIf(is bool) match {
	if is {
		return always
	}
	return never
}

func (m match) invertedIf(inverted bool) match {
	if inverted {
		return always - m
	}
	return m
}

type action int

const (
	doNothing action = iota
	doAccept
	doDeny
	doReturn
	doJump
	doGoto
)

// effect is what a rule does to the packet.
type effect struct {
	match  match
	action action
	target string
}

// fate has the possible outcomes of a chain.
type fate struct{ accepted, denied, returned bool }

// trace is the packet's way through one base chain.
type trace struct {
	table   *table
	base    base
	syn     *syn
	fates   map[string]fate // by the name of each chain that it has entered
	entered []string        // those names, in order
	err     error
}

func (tr *trace) run() fate {
	f := tr.enter(tr.base.name)
	if f.returned && tr.base.drops {
		f.denied = true
	} else if f.returned {
		f.accepted = true
	}
	return f
}

func (tr *trace) enter(chain string) (f fate) {
	name := tr.table.nameOf(chain)
	tr.entered = append(tr.entered, name)
	if known, ok := tr.fates[name]; ok {
		return known
	}
	tr.fates[name] = fate{} // a listing during a change may show a cycle
	defer func() { tr.fates[name] = f }()
	for _, r := range tr.table.chains[chain] {
		e := tr.effectOf(r)
		if e.match == never || e.action == doNothing {
			continue
		}
		goesOn := e.match == perhaps
		switch e.action {
		case doAccept:
			f.accepted = true
		case doDeny:
			f.denied = true
		case doReturn:
			f.returned = true
		default:
			inner := tr.enter(e.target)
			f.accepted = f.accepted || inner.accepted
			f.denied = f.denied || inner.denied
			f.returned = f.returned || (inner.returned && e.action == doGoto)
			goesOn = goesOn || (inner.returned && e.action == doJump)
		}
		if !goesOn {
			return f
		}
	}
	f.returned = true
	return f
}

func (tr *trace) effectOf(r rule) effect {
	if r.marked { // the agent does not mark connections to the host's own ports
		return effect{}
	}
	if e, ok := tr.table.editor.(nftEditor); ok {
		return tr.nftEffect(e, r.raw)
	}
	if tr.table.ipv6 {
		return legacy6.effect(tr.syn, r)
	}
	return legacy4.effect(tr.syn, r)
}

func (t *table) nameOf(chain string) string {
	if name, ok := t.names[chain]; ok {
		return name
	}
	return chain
}

// zone returns the zone of firewalld that has the last word, or "".
func (tr *trace) zone() string {
	for _, chain := range slices.Backward(tr.entered) {
		rest, isInput := strings.CutPrefix(strings.TrimPrefix(chain, "filter_"), "IN_")
		zone, allows := strings.CutSuffix(rest, "_allow")
		if isInput && allows && !strings.HasPrefix(zone, "policy_") {
			return zone
		}
	}
	return ""
}

// passesUFW reports whether the packet gets to the place where `ufw allow` puts a rule.
func (tr *trace) passesUFW() bool {
	return tr.fates["ufw-user-input"].returned || tr.fates["ufw6-user-input"].returned
}
