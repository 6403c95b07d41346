package config

import (
	"errors"
	"fmt"
	"net/netip"
	"strings"
)

// AddressRange is a range of addresses of one IP family, both ends included.
type AddressRange struct{ First, Last netip.Addr }

// AddressRanges is a flag value with CIDRs and ranges: "10.0.0.50-10.0.0.99,10.0.1.0/24". The flag
// may be repeated.
type AddressRanges []AddressRange

var errNoRange = errors.New("must be a CIDR, an address, or a range FIRST-LAST of one IP family")

// parseAddressRange parses a CIDR, a range or one address. Of a CIDR it omits the first and the
// last address.
func parseAddressRange(text string) (AddressRange, error) {
	first, last, isRun := strings.Cut(text, "-")
	r := AddressRange{}
	var err error
	switch {
	case isRun:
		var err2 error
		r.First, err = netip.ParseAddr(strings.TrimSpace(first))
		r.Last, err2 = netip.ParseAddr(strings.TrimSpace(last))
		err = errors.Join(err, err2)
	case strings.Contains(text, "/"):
		var p netip.Prefix
		if p, err = netip.ParsePrefix(text); err == nil {
			p = p.Masked()
			r.First, r.Last = p.Addr(), LastAddress(p)
			if p.Bits() < p.Addr().BitLen()-1 {
				r.First, r.Last = r.First.Next(), r.Last.Prev()
			}
		}
	default:
		r.First, err = netip.ParseAddr(text)
		r.Last = r.First
	}
	if err != nil || r.First.Is4() != r.Last.Is4() || r.Last.Less(r.First) {
		return AddressRange{}, fmt.Errorf("%q: %w", text, errNoRange)
	}
	for _, ip := range []netip.Addr{r.First, r.Last} {
		if ip.Is6() && (ip.Is4In6() || ip.Zone() != "" || !ip.IsGlobalUnicast()) {
			return AddressRange{}, fmt.Errorf("%q: IPv6 addresses must be unique local or global", text)
		}
	}
	return r, nil
}

// LastAddress returns the highest address of a CIDR.
func LastAddress(p netip.Prefix) netip.Addr {
	b := p.Addr().AsSlice()
	for bit := p.Bits(); bit < 8*len(b); bit++ {
		b[bit/8] |= 0x80 >> (bit % 8)
	}
	last, _ := netip.AddrFromSlice(b)
	return last
}

func (r AddressRange) overlaps(p netip.Prefix) bool {
	return !r.Last.Less(p.Masked().Addr()) && !LastAddress(p).Less(r.First)
}

// Set implements pflag.Value: it adds to the list.
func (r *AddressRanges) Set(text string) error {
	for one := range strings.SplitSeq(text, ",") {
		if one = strings.TrimSpace(one); one == "" {
			continue
		}
		parsed, err := parseAddressRange(one)
		if err != nil {
			return err
		}
		*r = append(*r, parsed)
	}
	return nil
}

// Type implements pflag.Value.
func (r *AddressRanges) Type() string { return "ranges" }

func (r *AddressRanges) String() string {
	var parts []string
	for _, one := range *r {
		if one.First == one.Last {
			parts = append(parts, one.First.String())
		} else {
			parts = append(parts, one.First.String()+"-"+one.Last.String())
		}
	}
	return strings.Join(parts, ",")
}
