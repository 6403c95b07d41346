//go:build linux

package outages

import (
	"cmp"
	"context"
	"net/http"
	"net/netip"
	"strconv"
	"strings"
	"time"

	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/agent/simnode"
	"github.com/shepherd-project/shepherd/api/resource"
)

const siteHost = "shop.example.com"

// respond is the program of the site's pods. It fails after a bad release, and without its database.
func (m *machine) respond(p simnode.Process) int {
	if p.Env["MODE"] == "broken" || m.lab.obstacles.stop(p) || m.lab.lacksData.Load() {
		return http.StatusInternalServerError
	}
	_, address, needsDatabase := strings.Cut(p.Env["DATABASE_URL"], "@")
	if !needsDatabase {
		return http.StatusOK
	}
	host, _, _ := strings.Cut(address, ":")
	service, rest, _ := strings.Cut(host, ".")
	namespace, _, _ := strings.Cut(rest, ".")
	quorum, err := strconv.Atoi(p.Env["QUORUM"])
	if err != nil || m.countServing(cmp.Or(namespace, p.Namespace), service) < quorum {
		return http.StatusInternalServerError
	}
	return http.StatusOK
}

// countServing stands in for DNS and nftables. It counts the ready endpoints of a Service that really run, can be
// reached from m, and can write to their disks.
func (m *machine) countServing(namespace, service string) (count int) {
	const kind = "endpointslices.discovery.k8s.io"
	view := m.lab.server("s1").Store().View()
	all, err := resource.List[*discoveryv1.EndpointSlice](resource.NewDecoder(0), view, kind, namespace)
	m.lab.check(err)
	for _, slice := range all {
		if slice.Labels[discoveryv1.LabelServiceName] != service {
			continue
		}
		for _, e := range slice.Endpoints {
			process, host := m.reach(netip.MustParseAddr(e.Addresses[0]))
			if !ptr.Deref(e.Conditions.Ready, true) || host == nil {
				continue
			}
			if !host.IsDiskFull() || process.Env["PREALLOCATED"] != "" {
				count++
			}
		}
	}
	return count
}

// visit requests the site as a visitor whose address always leads to a machine that is up, as a VIP does.
func (l *lab) visit() (works bool) {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	for _, m := range l.allMachines() {
		if !m.isUp() || m.name == spareNode { // that one has no routes at first
			continue
		}
		request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+m.ip.String(), nil)
		l.check(err)
		request.Host = siteHost
		transport := &http.Transport{DialContext: l.dialer("visitor"), DisableKeepAlives: true}
		response, err := transport.RoundTrip(request)
		if err != nil {
			return false
		}
		l.check(response.Body.Close())
		return response.StatusCode == http.StatusOK
	}
	return false
}

// runningOn returns the machine of each pod whose name has a prefix, and that really runs and is on the network.
func (l *lab) runningOn(prefix string) (hosts []*machine) {
	for _, m := range l.allMachines() {
		for _, p := range m.Processes() {
			if m.isUp() && strings.HasPrefix(p.Name, prefix) {
				hosts = append(hosts, m)
			}
		}
	}
	return hosts
}
