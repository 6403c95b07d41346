package proxysync

import (
	"cmp"
	"maps"
	"net/http"
	"reflect"
	"slices"

	"github.com/shepherd-project/shepherd/api/ingress/routetable"
)

// restrict returns a frozen table with the refusals and HTTPS redirects of the wanted one, within limit.
//
// Another namespace can make the table too large, and that must not keep a site open that its owner has
// since protected. The result only withholds: it sends no request to a backend that the frozen table
// would not have sent there. A host whose restrictions do not fit is closed, which needs no space.
func restrict(frozen, wanted *routetable.Table, limit int64) *routetable.Table {
	out := *frozen
	out.Listeners = slices.Clone(frozen.Listeners)
	out.Passwords = frozen.Passwords.Clone()
	for key, users := range frozen.Passwords.All() { // a password that was changed or removed ends
		kept := maps.Clone(users)
		maps.DeleteFunc(kept, func(user, hash string) bool { return wanted.Passwords.Get(key)[user] != hash })
		if len(kept) < len(users) {
			out.Passwords.Set(key, kept)
		}
	}
	budget := max(0, remaining(reflect.ValueOf(frozen), limit))
	// The hosts that are served get the space first.
	for _, step := range []func(*routetable.Listener, []*routetable.Host, int64) int64{restrictKnownHosts, restrictNewHosts} {
		for _, w := range wanted.Listeners {
			at := slices.IndexFunc(out.Listeners, func(l routetable.Listener) bool { return l.Address == w.Address && l.Port == w.Port })
			if at >= 0 {
				budget = step(&out.Listeners[at], w.Hosts, budget)
			}
		}
	}
	return &out
}

func indexHosts(hosts []*routetable.Host) map[routetable.HostKey]*routetable.Host {
	index := make(map[routetable.HostKey]*routetable.Host, len(hosts))
	for _, h := range hosts {
		index[h.Key()] = h
	}
	return index
}

// restrictKnownHosts changes those that the listener has, and returns the rest of the budget.
func restrictKnownHosts(l *routetable.Listener, wanted []*routetable.Host, budget int64) int64 {
	index := indexHosts(wanted)
	l.Hosts = slices.Clone(l.Hosts)
	for i, old := range l.Hosts {
		w := index[old.Key()]
		if w == nil {
			continue
		}
		h := restrictHost(*old, w)
		if growth := sizeOf(h) - sizeOf(old); growth <= budget {
			budget -= growth
		} else {
			h.Rules, h.Fallthrough = nil, false
		}
		l.Hosts[i] = h
	}
	return budget
}

// restrictNewHosts adds those whose requests a wildcard or the catch-all may get, as far as they fit. It
// closes no wildcard for the others, since that may be another namespace's.
func restrictNewHosts(l *routetable.Listener, wanted []*routetable.Host, budget int64) int64 {
	known := indexHosts(l.Hosts)
	for _, w := range wanted {
		if known[w.Key()] != nil {
			continue
		}
		h := restrictHost(routetable.Host{Name: w.Name, SingleLabel: w.SingleLabel, Fallthrough: true}, w)
		if size := sizeOf(h); size <= budget && (len(h.Rules) > 0 || h.RedirectFallthrough) {
			l.Hosts, budget = append(l.Hosts, h), budget-size
		}
	}
	return budget
}

// sizeOf returns what a host adds to a table, or more than any table may have.
func sizeOf(h *routetable.Host) int64 {
	return maxTableBytes - remaining(reflect.ValueOf([]*routetable.Host{h}), maxTableBytes)
}

// restrictHost merges the wanted refusals into a host's rules, and redirects the routes that now ask for
// it. A rule stays ahead of a refusal only if it is so in wanted too.
func restrictHost(h routetable.Host, wanted *routetable.Host) *routetable.Host {
	var rules []routetable.Rule
	rest := h.Rules
	redirects := map[string]*routetable.Redirect{} // by route
	for _, r := range wanted.Rules {
		known := len(rest) > 0 && rest[0].Route == r.Route && reflect.DeepEqual(rest[0].Match, r.Match)
		if withholds(r) && !(known && hasSameProtection(rest[0], r)) {
			rules = append(rules, withheld(r))
		} else if known {
			rules = append(rules, rest[0])
		}
		if known {
			rest = rest[1:]
		}
		if len(r.Targets) > 0 && redirectsToHTTPS(r) {
			redirects[r.Route] = r.Redirect
		}
	}
	rules = append(rules, rest...)
	for i := range rules {
		rules[i].Redirect = cmp.Or(rules[i].Redirect, redirects[rules[i].Route])
	}
	if !reflect.DeepEqual(h.Passthrough, wanted.Passthrough) {
		h.Passthrough = nil
	}
	h.Rules, h.RedirectFallthrough = rules, h.RedirectFallthrough || wanted.RedirectFallthrough
	return &h
}

// hasSameProtection reports whether a protected rule may stay as it is.
func hasSameProtection(old, wanted routetable.Rule) bool {
	return wanted.Level > 0 && old.Level == wanted.Level && reflect.DeepEqual(old.Access, wanted.Access) && reflect.DeepEqual(old.SetHeaders, wanted.SetHeaders)
}

// withheld turns a protected rule into a refusal. The frozen table may lack its backends and passwords.
func withheld(r routetable.Rule) routetable.Rule {
	if r.Level == 0 {
		return r
	}
	return routetable.Rule{Route: r.Route, Match: r.Match, Response: &routetable.Response{
		Status: http.StatusServiceUnavailable, Body: "This route waits until the routing table is smaller.\n"}}
}

func redirectsToHTTPS(r routetable.Rule) bool {
	return r.Redirect != nil && r.Redirect.Scheme == "https"
}

// withholds reports whether a rule only refuses its requests or sends them to HTTPS.
func withholds(r routetable.Rule) bool {
	return r.Response != nil && r.Response.Status >= http.StatusInternalServerError || len(r.Targets) == 0 && redirectsToHTTPS(r)
}
