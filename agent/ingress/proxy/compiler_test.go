package proxy

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"net/netip"
	"runtime"
	"slices"
	"testing"

	"github.com/shepherd-project/shepherd/api/ingress/routetable"
)

func randomHost(random *rand.Rand, name string) *routetable.Host {
	pick := func(prefix string) string { return fmt.Sprint(prefix, random.IntN(4)) }
	h := &routetable.Host{Name: name, Certificates: []string{pick("certificate")}}
	if random.IntN(8) == 0 {
		h.Passthrough = &routetable.Passthrough{Route: pick("route"), Backend: pick("backend")}
	}
	for range random.IntN(3) {
		rule := routetable.Rule{Route: pick("route"), Targets: []routetable.Target{{Backend: pick("backend"), Weight: 1}}}
		rule.Match = routetable.Match{PathType: routetable.PathRegexp, Path: []string{"/a.*", "/b.*", "/("}[random.IntN(3)]}
		h.Rules = append(h.Rules, rule)
	}
	return h
}

// changedTable returns a table with one random change, which shares the rest with the old one.
func changedTable(random *rand.Rand, old *routetable.Table, certificates []routetable.Certificate) *routetable.Table {
	t := *old
	t.Listeners, t.Backends, t.Certificates = slices.Clone(t.Listeners), t.Backends.Clone(), t.Certificates.Clone()
	l := &t.Listeners[random.IntN(len(t.Listeners))]
	backend, certificate := fmt.Sprint("backend", random.IntN(4)), fmt.Sprint("certificate", random.IntN(4))
	switch step := random.IntN(20); step {
	case 0:
		l.TLS = !l.TLS
	case 1:
		slices.Reverse(t.Listeners)
	case 2:
		t.Backends.Delete(backend)
	case 3, 4:
		t.Backends.Set(backend, routetable.Backend{Endpoints: ready(netip.MustParseAddrPort("127.0.0.1:1"))[:step-3]})
	case 5:
		t.Certificates.Delete(certificate)
	case 6, 7:
		t.Certificates.Set(certificate, certificates[step-6])
	default:
		h := randomHost(random, []string{"", "a.test", "b.test", "*.test", "*.test"}[random.IntN(5)])
		h.SingleLabel = h.Name == "*.test" && random.IntN(2) == 0
		l.Hosts = slices.DeleteFunc(slices.Clone(l.Hosts), func(other *routetable.Host) bool { return other.Key() == h.Key() })
		if step > 11 {
			l.Hosts = slices.Insert(l.Hosts, random.IntN(len(l.Hosts)+1), h)
		}
	}
	return &t
}

// describeCompiled has all that a request or a report can see, and what the compiler keeps.
func describeCompiled(c *compiler, r *routes) []string {
	lines := slices.Clone(r.warnings)
	add := func(parts ...any) { lines = append(lines, fmt.Sprintln(parts...)) }
	for address, l := range r.listeners {
		add(address, l.tls, l.anyPassthrough)
	}
	for _, s := range r.sites.All() {
		for _, h := range s.hosts {
			where := fmt.Sprint(h.listener, h.Key())
			add(where, h.passthrough != nil, len(h.Rules))
			for _, certificate := range h.certificates {
				add(where, certificate.Leaf.Subject, certificate.Leaf.DNSNames)
			}
			for i := range h.Rules {
				u := h.rules[&h.Rules[i]]
				isCurrent := u.targets[0].backend == r.backends.Get(u.targets[0].Backend) && u.counters == c.counters[u.Route]
				add(where, i, u.Route, u.Match.Path, u.Response != nil, isCurrent)
			}
		}
		for key, t := range s.traffic {
			add(key, t.unserved, len(t.backends))
		}
	}
	add(slices.Sorted(maps.Keys(c.counters)), slices.Sorted(maps.Keys(c.patterns)), slices.Sorted(r.backends.Keys()), c.users)
	slices.Sort(lines)
	return lines
}

func TestCompiledChangesEqualACompilationFromNothing(t *testing.T) {
	certificates := []routetable.Certificate{selfSigned("a"), selfSigned("b")}
	random, c := rand.New(rand.NewPCG(1, 2)), newCompiler()
	table := &routetable.Table{Listeners: []routetable.Listener{{Port: 80}, {Port: 443, TLS: true}}}
	current := c.compile(table)
	for step := range 500 {
		for range 1 + random.IntN(3) {
			table = changedTable(random, table, certificates)
		}
		earlier, sites, backends := current, current.sites.Plain(), current.backends.Plain()
		current = c.compile(table)
		if !maps.Equal(earlier.sites.Plain(), sites) || !maps.Equal(earlier.backends.Plain(), backends) {
			t.Fatalf("step %d has changed the earlier routes, which requests still read", step)
		}
		fresh := newCompiler()
		if got, want := describeCompiled(c, current), describeCompiled(fresh, fresh.compile(table)); !slices.Equal(got, want) {
			t.Fatalf("step %d gives\n%s\nwant\n%s", step, got, want)
		}
	}
}

// Only the listener's list of pointers is copied whole.
func TestANewSiteCopiesNoMap(t *testing.T) {
	const few, many = 200, 2000
	const budget = 24  // bytes for each other site
	const changes = 64 // so that each map is merged once
	bytesPerChange := func(sites int) int {
		c, table := newCompiler(), &routetable.Table{Listeners: []routetable.Listener{{Port: 80}}}
		add := func(count int) {
			run := routetable.HostRun{Count: len(table.Listeners[0].Hosts)}
			patch := routetable.Patch{Rest: routetable.Table{Listeners: []routetable.Listener{{Port: 80}}}}
			patch.Backends.Set = map[string]routetable.Backend{}
			for i := range count {
				name := fmt.Sprintf("%04d.test", run.Count+i)
				rule := routetable.Rule{Targets: []routetable.Target{{Backend: name}}}
				run.New = append(run.New, &routetable.Host{Name: name, Rules: []routetable.Rule{rule}})
				patch.Backends.Set[name] = routetable.Backend{}
			}
			patch.Hosts = [][]routetable.HostRun{{run}}
			table = must(patch.Apply(table))
			c.compile(table)
		}
		add(sites)
		add(1) // this merges the maps of the first table
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		for range changes {
			add(1)
		}
		runtime.ReadMemStats(&after)
		return int(after.TotalAlloc-before.TotalAlloc) / changes
	}
	growth := (bytesPerChange(many) - bytesPerChange(few)) / (many - few)
	t.Logf("a new site allocates %d bytes for each other site", growth)
	if growth > budget {
		t.Errorf("the budget is %d bytes", budget)
	}
}

func TestOneChangedHostIsCompiledAlone(t *testing.T) {
	allocations := func(hosts int) float64 {
		table := routetable.Table{Listeners: []routetable.Listener{{Port: 80}}}
		table.Backends.Set("web", routetable.Backend{})
		for i := range hosts {
			host := &routetable.Host{Name: fmt.Sprintf("%04d.test", i), Rules: []routetable.Rule{toWeb}}
			table.Listeners[0].Hosts = append(table.Listeners[0].Hosts, host)
		}
		c := newCompiler()
		c.compile(new(table))
		return testing.AllocsPerRun(10, func() {
			table.Listeners = []routetable.Listener{{Port: 80, Hosts: slices.Clone(table.Listeners[0].Hosts)}}
			table.Listeners[0].Hosts[hosts/2] = new(*table.Listeners[0].Hosts[hosts/2])
			c.compile(new(table))
		})
	}
	if few, many := allocations(200), allocations(2000); many > 1.5*few {
		t.Errorf("a change allocates %v times among 200 hosts, and %v times among 2,000", few, many)
	}
}
