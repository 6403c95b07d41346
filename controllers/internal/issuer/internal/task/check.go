package task

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/shepherd-project/shepherd/api/base/backoff"
	"github.com/shepherd-project/shepherd/api/base/hostdns"
	"github.com/shepherd-project/shepherd/api/wire"
)

const (
	lookupTimeout = 10 * time.Second
	probeTimeout  = 2 * time.Second
	// propagationTimeout is how long the ingress nodes may take to serve a new challenge.
	propagationTimeout = 10 * time.Second
	probeInterval      = 100 * time.Millisecond
	// maxProbed is how many addresses are probed for one name.
	maxProbed = 16
	// parallelChecks lets a certificate's 100 names time out within one task.
	parallelChecks = 10
)

// errWrongResponse is from a program that is not the proxy, or from a proxy without the challenge.
var errWrongResponse = errors.New("not the challenge's response")

// errNoResponse may be the fault of a firewall that the CA does not meet.
var errNoResponse = errors.New("the leader gets no response")

// check verifies that the hosts resolve to this cluster only, and that it serves the task's
// challenges there.
//
// A tenant chooses the names and controls their DNS. So DNS only selects among Addresses.Own:
// nothing else is dialled, no redirect is followed, and no response is shown.
//
// The check spares the CA's limits when a site is set up wrongly. But the leader sees neither the CA's DNS nor its path,
// and a router's address changes. So only a wrong response of the cluster's own address stops a host that is proven.
func (r Runner) check(ctx context.Context, t Task) error {
	found := r.resolveAll(ctx, t.Hosts)
	addresses := Addresses{Own: t.Addresses.Own, Public: slices.Clone(t.Addresses.Public)}
	for i, host := range t.Hosts {
		if !slices.Contains(t.Proven, host) {
			continue
		}
		for _, ip := range found[i].addresses { // a new name of the site leads there too
			addresses.Public = append(addresses.Public, netip.PrefixFrom(ip, ip.BitLen()))
		}
	}
	deadline := time.Now().Add(cmp.Or(r.PropagationTimeout, propagationTimeout))
	errs := make([]error, len(t.Hosts))
	var checks errgroup.Group
	checks.SetLimit(parallelChecks)
	for i, host := range t.Hosts {
		checks.Go(func() error {
			proven := slices.Contains(t.Proven, host) && len(addresses.Own) > 0
			direct, err := found[i].direct(addresses)
			if proven {
				err = nil
			}
			for _, c := range t.Challenges {
				if err == nil && c.Host == host {
					err = r.awaitChallenge(ctx, c, direct, addresses.Own, deadline)
				}
			}
			if err != nil && !(proven && errors.Is(err, errNoResponse)) {
				errs[i] = fmt.Errorf("%s %w: %w", host, ErrNotHere, err)
			}
			return errs[i]
		})
	}
	if checks.Wait() == nil {
		return nil
	}
	failed := HostsError{Err: cmp.Or(errs...)} // the first host's, so that the message stays the same
	for i, host := range t.Hosts {
		if errs[i] != nil {
			failed.Hosts = append(failed.Hosts, host)
		}
	}
	return failed
}

// records are the result of a host's lookup.
type records struct {
	addresses []netip.Addr // sorted
	err       error
}

func (r Runner) resolveAll(ctx context.Context, hosts []string) []records {
	all := make([]records, len(hosts))
	slots := make(chan struct{}, parallelChecks)
	var lookups sync.WaitGroup
	for i, host := range hosts {
		slots <- struct{}{}
		lookups.Go(func() {
			all[i] = r.resolve(ctx, host)
			<-slots
		})
	}
	lookups.Wait()
	return all
}

func (r Runner) resolve(ctx context.Context, host string) (out records) {
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	var found []netip.Addr
	if r.Lookup != nil {
		found, out.err = r.Lookup(ctx, host)
	} else {
		found, out.err = hostdns.Local().Lookup(ctx, host+".") // the dot turns off search domains
	}
	for _, ip := range found {
		out.addresses = append(out.addresses, ip.Unmap())
	}
	slices.SortFunc(out.addresses, netip.Addr.Compare)
	return out
}

// direct returns the cluster's own addresses among those of a host. It fails if the host has one
// that is neither own nor public, because the CA may pick any.
func (r records) direct(a Addresses) (direct []netip.Addr, err error) {
	if len(a.Own) == 0 {
		return nil, errors.New("there is no ingress node yet")
	}
	if dns, ok := errors.AsType[*net.DNSError](r.err); ok && !dns.IsNotFound {
		return nil, errors.New("the leader's DNS servers fail to resolve it; check the domain's name servers, and the servers' /etc/resolv.conf")
	}
	if len(r.addresses) == 0 {
		return nil, fmt.Errorf("it has no address in DNS; create an A record for %s", some(a.Own))
	}
	for _, ip := range r.addresses {
		switch {
		case slices.Contains(a.Own, ip):
			direct = append(direct, ip)
		case !slices.ContainsFunc(a.Public, func(p netip.Prefix) bool { return p.Contains(ip) }):
			return nil, fmt.Errorf("it resolves to %s, but the proxy is at %s; correct the DNS record, or, if a NAT or load balancer forwards that address, add it to %s in the ConfigMap kube-system/%s",
				ip, some(a.Own), wire.ACMEPublicAddresses, wire.ACMEConfigMap)
		}
	}
	return direct, nil
}

// awaitChallenge waits until the addresses serve a challenge. One that does not respond is tolerated
// if another serves it: a lost machine must not stop renewals. Without direct addresses it is
// unknown which nodes get the requests, and whether the servers may reach them, so it only waits.
func (r Runner) awaitChallenge(ctx context.Context, c Challenge, direct, own []netip.Addr, deadline time.Time) error {
	targets := direct
	if len(direct) == 0 {
		targets = own
	}
	targets = targets[:min(len(targets), maxProbed)]
	errs := make([]error, len(targets))
	var probes errgroup.Group
	for i, ip := range targets {
		probes.Go(func() error {
			for errs[i] = r.probe(ctx, ip, c); errs[i] != nil && time.Now().Before(deadline); errs[i] = r.probe(ctx, ip, c) {
				if !backoff.Sleep(ctx, probeInterval) {
					return ctx.Err()
				}
			}
			return nil
		})
	}
	if err := probes.Wait(); err != nil || len(direct) == 0 {
		return err
	}
	if i := slices.IndexFunc(errs, func(err error) bool { return errors.Is(err, errWrongResponse) }); i >= 0 {
		return fmt.Errorf("port 80 of %s responds with %w; check that no other program has the port, and that the node's agent runs", targets[i], errs[i])
	}
	if !slices.Contains(errs, nil) {
		return fmt.Errorf("%w from port 80 of %s; check the node's conditions and the firewalls", errNoResponse, some(targets))
	}
	return nil
}

func (r Runner) probe(ctx context.Context, ip netip.Addr, c Challenge) error {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	u := url.URL{Scheme: "http", Host: netip.AddrPortFrom(ip, cmp.Or(r.HTTPPort, 80)).String(), Path: "/.well-known/acme-challenge/" + c.Token}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, u.String(), nil)
	if err != nil {
		return err
	}
	req.Host = c.Host
	resp, err := (&http.Transport{DisableKeepAlives: true, MaxResponseHeaderBytes: 16 << 10}).RoundTrip(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(io.LimitReader(resp.Body, 1024))
	if err == nil && (resp.StatusCode != http.StatusOK || strings.TrimSpace(string(body)) != c.Response) {
		err = fmt.Errorf("status %d, %w", resp.StatusCode, errWrongResponse)
	}
	return err
}

// some lists the first few addresses.
func some(addresses []netip.Addr) string {
	var texts []string
	for _, ip := range addresses[:min(len(addresses), 4)] {
		texts = append(texts, ip.String())
	}
	return strings.Join(texts, ", ")
}
