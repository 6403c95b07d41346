package responder

import (
	"net/netip"
	"strings"

	"golang.org/x/net/dns/dnsmessage"
)

// Found is what a name of the cluster leads to.
type Found struct {
	Name string // the one that was asked for, with a dot at its end
	// Aliases are the names that it led on to. Outside says that name servers outside
	// of the cluster know the last one.
	Aliases   []string
	Outside   bool
	Addresses []netip.Addr // IPv4 first
}

// Find looks names up as a responder does that knows no others than n. They are tried
// in order, as a pod's resolver does with its search list. Nil: the cluster has none.
func (n *Names) Find(tries []string) *Found {
	d := newDirectory(n)
	for _, name := range tries {
		if f := d.chase(strings.ToLower(name)); f != nil {
			return f
		}
	}
	return nil
}

func (d *directory) chase(name string) *Found {
	f := &Found{Name: name}
	for len(f.Aliases) <= maxAliases {
		r, own := d.find(name, dnsmessage.TypeA)
		switch {
		case !own:
			f.Outside = true
			return f.orNil(len(f.Aliases) > 0)
		case r.alias != "":
			name = r.alias
			f.Aliases = append(f.Aliases, name)
			continue
		}
		ipv6, _ := d.find(name, dnsmessage.TypeAAAA)
		for _, a := range append(r.answers, ipv6.answers...) {
			switch a := a.Body.(type) {
			case *dnsmessage.AResource:
				f.Addresses = append(f.Addresses, netip.AddrFrom4(a.A))
			case *dnsmessage.AAAAResource:
				f.Addresses = append(f.Addresses, netip.AddrFrom16(a.AAAA))
			}
		}
		return f.orNil(len(f.Addresses) > 0)
	}
	return nil // they lead in a circle
}

func (f *Found) orNil(good bool) *Found {
	if !good {
		return nil
	}
	return f
}
