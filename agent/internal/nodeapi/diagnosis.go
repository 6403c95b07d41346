package nodeapi

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/shepherd-project/shepherd/agent/internal/netsync"
	"github.com/shepherd-project/shepherd/api/wire"
)

const dnsProbeTimeout = 5 * time.Second

// serveDiagnosis probes this node's DNS and pod network for `sheepctl doctor`.
func (s *Server) serveDiagnosis(w http.ResponseWriter, r *http.Request) {
	var d wire.NodeDiagnosis
	d.Received, d.Build = time.Now(), wire.Build(s.cfg.Version)
	// Without a certificate the validity stays zero, which doctor reports.
	if config, err := s.cfg.TLS(); err == nil && config.GetClientCertificate != nil {
		if cert, err := config.GetClientCertificate(&tls.CertificateRequestInfo{}); err == nil && cert.Leaf != nil {
			d.Certificate = wire.Validity{NotBefore: cert.Leaf.NotBefore, NotAfter: cert.Leaf.NotAfter}
		}
	}
	var probes sync.WaitGroup
	probes.Go(func() { d.ClusterDNS, d.UpstreamDNS = probeDNS(r.Context(), s.cfg.DNSServers, s.cfg.ClusterDomain) })
	var err error
	if d.Peers, err = s.diagnosePeers(r.Context()); err != nil {
		d.PeersError = err.Error()
	}
	probes.Wait()
	d.Sent = time.Now()
	w.Header().Set("Content-Type", "application/json")
	if err := json.NewEncoder(w).Encode(d); err != nil {
		s.cfg.Logger.Debug("send the diagnosis", "error", err)
	}
}

func (s *Server) diagnosePeers(ctx context.Context) (list []wire.Probe, err error) {
	peers, err := s.cfg.Network.ProbePeers(ctx)
	for _, peer := range peers {
		p := wire.Probe{Target: peer.Node}
		switch cause, remedy := peer.Problem(); {
		case !peer.Supported && cause == "":
			p.Detail, p.Remedy = "its agent is too old to respond to probes", "upgrade the agent of "+peer.Node
		case peer.Full && peer.Tunnel:
			p.Passed, p.Detail = true, fmt.Sprintf("WireGuard, MTU %d", peer.MTU)
		case peer.Full:
			p.Passed, p.Detail = true, fmt.Sprintf("direct, MTU %d", peer.MTU)
		default:
			p.Failed, p.Detail, p.Remedy = true, cause, remedy
		}
		list = append(list, p)
	}
	return list, err
}

// probeDNS queries the DNS server that pods use for a Service, and for the root zone, which it
// must forward.
func probeDNS(ctx context.Context, dnsServers func() ([]string, bool), domain string) (cluster, upstream wire.Probe) {
	cluster.Target, upstream.Target = "kubernetes.default.svc."+domain, "the root zone"
	upstream.Detail, upstream.Remedy = "not tried, because cluster DNS does not work", "repair cluster DNS first"
	servers, synced := dnsServers()
	if len(servers) == 0 {
		cluster.Failed, cluster.Detail = synced, "this node has no cluster DNS address for its pods"
		return cluster, upstream
	}
	resolver := &net.Resolver{PreferGo: true, Dial: func(ctx context.Context, network, _ string) (net.Conn, error) {
		return (&net.Dialer{}).DialContext(ctx, network, net.JoinHostPort(servers[0], "53"))
	}}
	ctx, cancel := context.WithTimeout(ctx, dnsProbeTimeout)
	defer cancel()
	_, err := resolver.LookupNetIP(ctx, "ip", cluster.Target+".")
	if cluster = dnsProbe(cluster.Target, servers[0], err); cluster.Failed {
		return cluster, upstream
	}
	_, err = resolver.LookupNS(ctx, ".")
	if e, ok := errors.AsType[*net.DNSError](err); ok && e.IsNotFound {
		err = nil // a private resolver without a root zone has responded
	}
	return cluster, dnsProbe(upstream.Target, servers[0], err)
}

func dnsProbe(target, server string, err error) wire.Probe {
	if err == nil {
		return wire.Probe{Target: target, Passed: true, Detail: server + " resolves " + target}
	}
	if e, ok := errors.AsType[*net.DNSError](err); ok {
		err = errors.New(e.Err) // the rest names the server of resolv.conf, which was not queried
	}
	return wire.Probe{Target: target, Failed: true, Detail: fmt.Sprintf("%s does not resolve %s: %v", server, target, err)}
}

func (s *Server) serveNetwork(w http.ResponseWriter, r *http.Request) {
	var state netsync.NodeNetwork
	var err error
	if state.Firewalls, err = s.cfg.Network.SyncFirewall(r.Context()); err == nil || len(state.Firewalls) > 0 { // the chains report failed edits
		state.Peers, err = s.cfg.Network.ProbePeers(r.Context())
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	_ = json.NewEncoder(w).Encode(state) // the client may be gone
}
