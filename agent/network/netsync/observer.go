package netsync

import (
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/agent/host/loop"
	"github.com/shepherd-project/shepherd/agent/network"
	"github.com/shepherd-project/shepherd/agent/network/pulse"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/nodefeature"
)

// maxServerProbers is the largest cluster in which each node probes the servers' machines.
const maxServerProbers = 500

// Servers is the agent's pool of API servers; see upstream.Pool.
type Servers interface {
	ServerIPs() []netip.Addr
	Avoid(netip.Addr)
	Readmit(netip.Addr)
}

// Heartbeat carries the node's reports to the servers; see heartbeat.Sender.
type Heartbeat interface {
	SetVIPOwner(bool)
	SetUnreachable(bool)
	SetProbes(func() []wire.ProbeResult)
}

// steering keeps the connections of this node's pods away from silent machines; see Services.
type steering interface {
	setUnreachable(nodes map[string]bool)
	setSilentServers(map[netip.Addr]bool)
}

// standby prepares the failover of VIPs; see VIPs.
type standby interface {
	// watchedOwners returns the few nodes whose VIPs this node would get.
	watchedOwners() []string
	setSuspects(nodes map[string]bool)
	// setIsolated is told whether this node seems to be cut off.
	setIsolated(bool)
}

// observer probes other machines, and acts on their silence: it reports its subjects to the servers,
// steers this node's own connections away, and leaves a server whose machine is gone.
type observer struct {
	node      string
	servers   Servers
	heartbeat Heartbeat
	steering  steering
	standby   standby
	routes    chan<- struct{} // is kicked when isSilent changes; may be nil
	watch     *pulse.Watch

	mu            sync.Mutex
	subjects      map[string]netip.Addr // the address is invalid if the node has none
	serverIPs     []netip.Addr
	silent        map[netip.Addr]pulse.Silence
	reported      map[string]pulse.Silence
	failed        map[string]bool
	failedServers map[netip.Addr]bool
}

func newObserver(cfg *Config, steering steering, standby standby) *observer {
	o := &observer{node: cfg.NodeName, servers: cfg.Servers, heartbeat: cfg.Heartbeat, steering: steering, standby: standby}
	o.routes = cfg.Routes
	o.watch = pulse.NewWatch(o.setSilent)
	return o
}

// setNodes chooses whom to probe. others has the names of the other nodes by address.
func (o *observer) setNodes(nodes []*corev1.Node, others map[netip.Addr]string) {
	o.heartbeat.SetUnreachable(slices.ContainsFunc(nodes, func(n *corev1.Node) bool { return n.Name == o.node && wire.VerdictOf(n) != wire.Reachable }))
	o.mu.Lock()
	defer o.mu.Unlock()
	o.subjects, o.serverIPs = map[string]netip.Addr{}, nil
	for _, name := range wire.NewObserverRing(nodes).Subjects(o.node) {
		o.subjects[name] = netip.Addr{}
	}
	podAddresses := podAddressesOf(nodes)
	peers := make(map[netip.Addr]pulse.Peer, len(others))
	owners := o.standby.watchedOwners()
	for ip, name := range others {
		_, subject := o.subjects[name]
		peers[ip] = pulse.Peer{Name: name, Frequent: subject || slices.Contains(owners, name), PodAddress: podAddresses[name]}
		if subject {
			o.subjects[name] = ip
		}
	}
	if ips := o.servers.ServerIPs(); len(ips) > 1 && len(nodes) <= maxServerProbers {
		o.serverIPs = ips
	}
	for _, ip := range o.serverIPs {
		peers[ip] = pulse.Peer{Name: others[ip], Frequent: true, PodAddress: podAddresses[others[ip]]}
	}
	o.watch.SetPeers(peers)
	o.reportLocked()
}

// podAddressesOf returns, by name, where the nodes reply to TCP probes on the path of their pods' traffic.
func podAddressesOf(nodes []*corev1.Node) map[string]netip.Addr {
	addresses := make(map[string]netip.Addr, len(nodes))
	for _, node := range nodes {
		cidrs := podCIDRs(node)
		if len(cidrs) > 0 && nodefeature.SupportedAgent(node) {
			addresses[node.Name] = network.ProbeAddress(cidrs[0])
		}
	}
	return addresses
}

func (o *observer) setSilent(silent map[netip.Addr]pulse.Silence) {
	o.mu.Lock()
	defer o.mu.Unlock()
	before := o.silent
	o.silent = silent
	responds := func(ip netip.Addr) bool { _, is := silent[ip]; return !is }
	for _, ip := range o.serverIPs { // first, because the report must reach a live server
		if was, is := stopped(before[ip]), stopped(silent[ip]); is && !was && slices.ContainsFunc(o.serverIPs, responds) {
			o.servers.Avoid(ip)
		} else if was && !is {
			o.servers.Readmit(ip)
		}
	}
	o.reportLocked()
	suspects := map[string]bool{}
	for _, s := range silent {
		if stopped(s) {
			suspects[s.Name] = true
		}
	}
	o.standby.setSuspects(suspects)
	if failed := pulse.Failed(silent); !maps.Equal(failed, o.failed) {
		o.failed = failed
		o.steering.setUnreachable(failed)
		loop.Kick(o.routes)
	}
	servers := map[netip.Addr]bool{}
	for _, ip := range o.serverIPs {
		if silent[ip].State == wire.ProbeFailed {
			servers[ip] = true
		}
	}
	if !maps.Equal(servers, o.failedServers) {
		o.failedServers = servers
		o.steering.setSilentServers(servers)
	}
}

// isLost reports whether the connections to a node's pods are beyond hope. A widespread failure gets no
// verdict, so this node's own probes count too, once the other node is NotReady.
func (o *observer) isLost(node *corev1.Node) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return wire.VerdictOf(node) == wire.Lost || o.failed[node.Name] && !wire.NodeReady(node)
}

// isSilent reports whether this node's own probes of another one have failed.
func (o *observer) isSilent(node string) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.failed[node]
}

// stopped reports whether a peer that used to respond does not.
func stopped(s pulse.Silence) bool {
	return s.State == wire.ProbeSuspect || s.State == wire.ProbeFailed
}

// reportLocked hands the silent subjects to the heartbeat, if they have changed. An observer that has
// lost most of its subjects abstains: the fault is likely its own.
func (o *observer) reportLocked() {
	report, lost := map[string]pulse.Silence{}, 0
	for name, ip := range o.subjects {
		if s, silent := o.silent[ip]; !ip.IsValid() {
			report[name] = pulse.Silence{State: wire.ProbeUnknown}
		} else if silent {
			if report[name] = s; stopped(s) {
				lost++
			}
		}
	}
	o.standby.setIsolated(lost > 1 && lost == len(o.subjects))
	for name, s := range report {
		if s.State == wire.ProbeFailed && lost > 1 && 2*lost > len(o.subjects) {
			s.State = wire.ProbeSuspect
			report[name] = s
		}
	}
	if maps.Equal(report, o.reported) {
		return
	}
	o.reported = report
	o.heartbeat.SetProbes(func() (results []wire.ProbeResult) {
		for _, name := range slices.Sorted(maps.Keys(report)) {
			result := wire.ProbeResult{Node: name, State: report[name].State}
			if result.State != wire.ProbeUnknown {
				result.Silence = time.Since(report[name].Since)
			}
			if result.State == pulse.Absent {
				result.State = wire.ProbeUnknown
			}
			results = append(results, result)
		}
		return results
	})
}
