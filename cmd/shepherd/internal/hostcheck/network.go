package hostcheck

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/network"
	"github.com/shepherd-project/shepherd/agent/network/listing"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/pki"
	"github.com/shepherd-project/shepherd/cmd/internal/finding"
	"github.com/shepherd-project/shepherd/cmd/internal/support"
)

const networkTimeout = 5 * time.Second

func port(r *finding.Report, flag, address string) {
	if address == "" {
		return // turned off
	}
	l, err := net.Listen("tcp", address)
	if err == nil {
		err = l.Close()
	}
	r.Check("port", flag).Result(err, "TCP "+address+" is free", finding.Failed,
		"stop the program that `ss -ltnp` shows, or change "+flag+"; if Shepherd runs already, use `sheepctl doctor`")
}

// agentPorts checks the ports that have no setting.
func agentPorts(r *finding.Report) {
	tunnel, err := net.ListenPacket("udp4", ":9877")
	if err == nil {
		err = tunnel.Close()
	}
	r.Check("port", "WireGuard").Result(err, "UDP :9877 is free", finding.Warning, "stop the program that `ss -lunp` shows, unless it is Shepherd's own tunnel")
	dnsPort(r.Check("port", "DNS"))
}

// dnsPort says whether another DNS server has port 53. Either is fine, because cluster DNS listens in a
// network namespace of its own.
func dnsPort(c finding.Check) {
	l, err := net.Listen("tcp4", "127.43.0.10:53") // it conflicts only with a listener on all addresses
	if errors.Is(err, unix.EADDRINUSE) {
		c.OK("a program takes TCP port 53 on all addresses; cluster DNS does not need it")
		return
	}
	if err == nil {
		err = l.Close()
	}
	c.Result(err, "no program takes TCP port 53 on all addresses", finding.Unknown, useSudo)
}

func (h *Host) advertised(ctx context.Context, r *finding.Report) {
	const remedy = "set --advertise to the address at which the other machines reach this one"
	ctx, cancel := context.WithTimeout(ctx, networkTimeout)
	defer cancel()
	c := r.Check("address", "--advertise")
	host, _, _ := net.SplitHostPort(h.Advertise) // the settings are validated
	ips, err := net.DefaultResolver.LookupIP(ctx, "ip", host)
	if err != nil {
		c.Add(finding.Failed, err.Error(), remedy)
		return
	}
	own, err := net.InterfaceAddrs()
	switch {
	case err != nil:
		c.Add(finding.Unknown, err.Error(), remedy)
	case ips[0].IsLoopback():
		c.Add(finding.Warning, h.Advertise+" is a loopback address: no other machine can join", remedy)
	case !slices.ContainsFunc(own, func(a net.Addr) bool { n, ok := a.(*net.IPNet); return ok && slices.ContainsFunc(ips, n.IP.Equal) }):
		c.Add(finding.Warning, "no interface has the address of "+h.Advertise, "unless NAT forwards it here, "+remedy)
	default:
		c.OK(h.Advertise + " is an address of this machine")
	}
}

// join checks that the servers are reachable, have the token's CA, and are not too old. The token is not sent.
func (h *Host) join(ctx context.Context, r *finding.Report) {
	if len(h.Join) == 0 {
		return
	}
	role := pki.RoleAgent
	if h.Server {
		role = pki.RoleServer
	}
	dial, evidence := (&net.Dialer{}).DialContext, "accepts connections; its identity was not checked"
	token, err := pki.ReadToken(h.TokenFile)
	switch {
	case h.TokenFile == "":
		err = errors.New("the first start with --join needs a token")
	case err != nil:
	case token.Role != role:
		err = fmt.Errorf("the token is for the role %s, not %s", token.Role, role)
	default:
		dial, evidence = (&tls.Dialer{Config: pki.PinnedConfig(token.CAPin, time.Now)}).DialContext, "responds with a certificate from the token's CA"
	}
	r.Check("join", "--token-file").Result(err, fmt.Sprintf("a well-formed %s token; only joining shows whether it has expired", role), finding.Failed,
		fmt.Sprintf("copy /var/lib/shepherd/token/%s from a server, and name the copy with --token-file", role))

	ctx, cancel := context.WithTimeout(ctx, networkTimeout)
	defer cancel()
	errs, versions := make([]error, len(h.Join)), make([]string, len(h.Join))
	var dials sync.WaitGroup
	for i, address := range h.Join {
		dials.Go(func() {
			var conn net.Conn
			if conn, errs[i] = dial(ctx, "tcp", address); errs[i] != nil {
				return
			}
			_ = conn.Close() // nothing was sent
			if _, isVerified := conn.(*tls.Conn); isVerified {
				versions[i] = versionAt(ctx, address, pki.PinnedConfig(token.CAPin, time.Now))
			}
		})
	}
	dials.Wait()
	for i, err := range errs {
		status, remedy := finding.Failed, "open its TCP port in all firewalls: `shepherd check` on the server prints the command for its own. "+
			"Also check the address, that the server runs, and this machine's clock; "+
			"if the server advertises this address and it is unreachable from here, restart the server with another --advertise"
		if versions[i] != "" {
			err = support.CheckServer(h.Join[i], versions[i])
			remedy = "upgrade the cluster first, or install its release here"
		} else if errors.Is(err, pki.ErrPin) {
			remedy = "the token is from another cluster: copy it from this server, or correct --join"
		} else if slices.Contains(errs, nil) {
			status = finding.Warning // one server is enough
		}
		r.Check("join", h.Join[i]).Result(err, evidence, status, remedy)
	}
}

// versionAt returns "" if the server does not tell. A server that is starting or busy may still be joined later.
func versionAt(ctx context.Context, address string, config *tls.Config) string {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "https://"+address+"/version", nil)
	if err != nil {
		return ""
	}
	transport := &http.Transport{TLSClientConfig: config, DisableKeepAlives: true, ForceAttemptHTTP2: true}
	resp, err := transport.RoundTrip(req)
	if err != nil {
		return ""
	}
	defer resp.Body.Close()
	var info struct{ GitVersion string }
	if json.NewDecoder(io.LimitReader(resp.Body, wire.MaxSmall)).Decode(&info) != nil || info.GitVersion == "" {
		return ""
	}
	return support.VersionInKubernetes(info.GitVersion)
}

func (h *Host) firewalls(ctx context.Context, r *finding.Report) {
	c, before := r.Check("firewall", "host"), len(r.Findings)
	chains, err := network.HostFirewalls(ctx)
	if err != nil {
		c.Add(finding.Unknown, err.Error(), useSudo)
	}
	for _, chain := range chains {
		switch {
		case h.Agent && chain.Cause != "":
			c.Add(finding.Failed, chain.Cause, chain.Remedy)
		case !chain.DefaultDeny:
		case h.Agent && h.LeaveFirewall && !chain.Admits:
			c.Add(finding.Warning, chain.Name+" denies by default, and --host-firewall is off", "allow the cluster's traffic yourself, or set --host-firewall auto")
		case h.Agent:
			c.OK(chain.Name + " denies by default; the agent will admit the cluster's traffic")
		}
	}
	if h.Server && err == nil {
		h.serverPort(ctx, c)
	}
	if len(r.Findings) == before {
		c.OK("no chain denies the cluster's traffic by default")
	}
}

// serverPort only warns, because a single machine works behind a closed port.
func (h *Host) serverPort(ctx context.Context, c finding.Check) {
	ctx, cancel := context.WithTimeout(ctx, networkTimeout)
	defer cancel()
	host, _, _ := net.SplitHostPort(h.Advertise) // the settings are validated
	_, port, _ := net.SplitHostPort(h.Addr)
	switch closed, cause, remedy, err := network.CheckHostPort(ctx, net.JoinHostPort(host, port)); {
	case err != nil:
		c.Add(finding.Warning, "TCP port "+port+" was not checked: "+err.Error(), "make sure that it is open")
	case closed:
		c.Add(finding.Warning, cause, remedy)
	case cause != "":
		c.OK(cause + "; to admit all, " + remedy)
	default:
		c.OK("no chain blocks TCP port " + port)
	}
}

func (h *Host) routes(r *finding.Report) {
	routes, err := listing.Whole(func() ([]netlink.Route, error) { // of all tables: those of a VPN come before the main one
		return netlink.RouteListFiltered(netlink.FAMILY_ALL, &netlink.Route{Table: unix.RT_TABLE_UNSPEC}, netlink.RT_FILTER_TABLE)
	})
	routes = slices.DeleteFunc(routes, func(r netlink.Route) bool { return r.Table == unix.RT_TABLE_LOCAL })
	for _, cidr := range h.CIDRs {
		var overlaps []string
		for _, route := range routes {
			// VPNs split the default route into two halves, or into 2000::/3 and fc00::/7.
			if dst, err := netip.ParsePrefix(route.Dst.String()); err == nil && dst.Bits() > 1 && (dst.Addr().Is4() || dst.Bits() > 8) && dst.Overlaps(cidr) {
				overlaps = append(overlaps, dst.String())
			}
		}
		switch c := r.Check("cidr", cidr.String()); {
		case err != nil:
			c.Add(finding.Unknown, "list routes: "+err.Error(), "compare the output of `ip route show table all` with the CIDR")
		case len(overlaps) > 0:
			c.Add(finding.Warning, "overlaps the host's routes to "+strings.Join(overlaps, ", "),
				"unless these routes are Shepherd's own, choose another --cluster-cidr or --service-cidr before the first server starts")
		default:
			c.OK("overlaps no route of the host")
		}
	}
}

func (h *Host) resolver(r *finding.Report) {
	servers := h.DNSServers
	var err error
	if len(servers) == 0 {
		var text []byte
		text, err = os.ReadFile("/etc/resolv.conf")
		for line := range strings.Lines(string(text)) {
			if f := strings.Fields(line); len(f) > 1 && f[0] == "nameserver" {
				servers = append(servers, f[1])
			}
		}
	}
	if err == nil && len(servers) == 0 {
		err = errors.New("/etc/resolv.conf names no server: pods cannot resolve external names")
	}
	r.Check("dns-config", "host").Result(err, "upstream servers are configured: "+strings.Join(servers, ", "), finding.Warning, "correct /etc/resolv.conf, or set --dns-servers")
}
