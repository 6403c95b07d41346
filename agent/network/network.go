// Package network gives pods their network namespaces and addresses, and nodes their routes to each
// other's pods.
//
// A pod is attached by a point-to-point veth pair. It has one /32 address from the node's pod CIDR, and
// its gateway is 169.254.1.1, which no interface has. Both ends have a permanent neighbour entry, so there
// is no bridge, ARP or proxy ARP. Nodes on one private L2 network have direct routes to each other's pods.
// Nodes with public addresses or behind a router use the kernel's WireGuard. All other traffic is masqueraded by the
// nftables table "ip shepherd", because outside networks have no route to pods.
//
// IPv6 works the same way, with a /128, fe80::1 and table "ip6 shepherd". Type stack holds what exists
// once for each family.
//
// Everything is named after the pod's UID and recorded before it is created. So a restarted agent finds
// what it had, and cleans up by listing and comparing.
package network

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/network/internal/firewall"
	"github.com/shepherd-project/shepherd/agent/network/nft"
	"github.com/shepherd-project/shepherd/agent/network/policy"
	"github.com/shepherd-project/shepherd/agent/network/service"
)

const (
	linkPrefix = "shp"
	podLink    = "eth0"
	// routeProtocol marks this package's routes in the kernel's tables.
	routeProtocol = 83
)

// gateway is every pod's next hop. No interface has it. It is also the SNAT address for sources that a pod
// could not reply to.
var gateway = netip.MustParseAddr("169.254.1.1")

var (
	// ErrNotConfigured is returned before the node has been given its CIDR.
	ErrNotConfigured = errors.New("the node has no pod CIDR yet")
	// ErrExhausted is returned when every address of the CIDR is in use.
	ErrExhausted = errors.New("no free IP in the node's pod CIDR")
	// ErrRangeChanged is returned when pods still have addresses of another
	// range than the one to be configured.
	ErrRangeChanged = errors.New("the node's pod CIDR has changed; the new one applies when the pods with old IPs are gone")
)

// Config says where a Manager keeps its records.
type Config struct {
	// RunDir holds the pods' records and network namespaces; it must not
	// outlive a restart of the machine.
	RunDir string
	// NodeName is used in messages.
	NodeName string
	// MTU of the pods' links, in bytes; 0 follows the uplink and the tunnel.
	MTU int
	// AlwaysTunnel uses WireGuard to nodes of the same subnet, too.
	AlwaysTunnel bool
	// LeaveFirewall keeps the Manager out of other programs' firewalls.
	LeaveFirewall bool
	// MasqueradeExempt lists external networks that have a route to the pods. They see a pod's own
	// address, and all others see the node's.
	MasqueradeExempt []netip.Prefix
	// Isolated refuses the connections of pods and of the ingress proxy to anything outside the cluster.
	Isolated bool
	// TunnelKeyFile is where the node's key for WireGuard is kept; it should outlive a
	// restart of the machine. The list of encrypted peers is kept beside it.
	TunnelKeyFile string
	// Logger may be nil.
	Logger hclog.Logger
}

// Validate reports settings that cannot work.
func (c *Config) Validate() error {
	if !filepath.IsAbs(c.RunDir) {
		return fmt.Errorf("network run directory %q: must be an absolute path", c.RunDir)
	}
	if c.MTU != 0 && (c.MTU < minMTU || c.MTU > maxMTU) {
		return fmt.Errorf("MTU %d: must be at least %d and at most %d", c.MTU, minMTU, maxMTU)
	}
	for _, p := range c.MasqueradeExempt {
		if !p.IsValid() || p.Addr().Is4In6() {
			return fmt.Errorf("masquerade exemption %v: must be an IPv4 or IPv6 CIDR", p)
		}
	}
	return nil
}

// Manager is the network of one node's pods. It is safe for concurrent use.
type Manager struct {
	*nodeNamespace
	cfg    Config
	logger hclog.Logger

	v4, v6  *stack
	changed chan struct{}

	// cidrMu makes a pod get all of its addresses from one configuration.
	cidrMu sync.Mutex
	cidrs  []netip.Prefix // the primary one first

	// These parts guard their own state.
	podLocks podLocks
	peers    peers
	tunnel   tunnel
	local    localAddress
	tuning   kernelTuning

	foundMTU     atomic.Int32
	loggedRoutes string // what logRoutes logged last; only for SyncRoutes

	dnsAddress netip.Addr // as last given to DNSNamespace; the pod lock of dnsUID guards it

	proxyPorts   atomic.Pointer[[]netip.AddrPort] // as last given to SetProxyPorts
	replicaPeers atomic.Pointer[[]netip.AddrPort] // as last given to SetReplicaPeers
	movePeers    atomic.Pointer[[]netip.AddrPort] // as last given to SetMovePeers
	// balancers is as last given to SetBalancers.
	balancers atomic.Pointer[map[service.Name][]service.Front]

	firewallMu sync.Mutex
	firewall   firewall.Keeper
	noFirewall atomic.Bool // none was found, so packets need no mark

	tableMu       sync.Mutex
	nodes         []NodeRoute   // as last given to SyncRoutes
	nodeAddresses nodeAddresses // as last given to SetNodeAddresses
	nodesKnown    bool          // SyncRoutes was called
	services      Services
	policies      Policies
	dnsFilter     DNSFilter
	bridges       []int                    // of the machine
	conntrackFull bool                     // the nearly full conntrack table was logged
	nextScan      time.Time                // the earliest time for another conntrack scan
	blockedUntil  map[netip.Addr]time.Time // pods over their conntrack limit
}

// New opens the records in the run directory.
func New(cfg Config) (*Manager, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	if cfg.Logger == nil {
		cfg.Logger = hclog.NewNullLogger()
	}
	if err := os.MkdirAll(filepath.Join(cfg.RunDir, "netns"), 0o700); err != nil {
		return nil, fmt.Errorf("create network directory: %w", err)
	}
	ns := &nodeNamespace{}
	m := &Manager{
		nodeNamespace: ns,
		cfg:           cfg,
		logger:        cfg.Logger,
		changed:       make(chan struct{}, 1),
		podLocks:      podLocks{busy: map[string]chan struct{}{}},
		local:         localAddress{nodeNamespace: ns},
		tuning:        kernelTuning{nodeNamespace: ns, logger: cfg.Logger},
		blockedUntil:  map[netip.Addr]time.Time{},
	}
	m.tunnel = tunnel{nodeNamespace: ns, keyFile: cfg.TunnelKeyFile, podCIDR: m.podCIDR, steers: m.steers}
	if cfg.TunnelKeyFile != "" {
		m.tunnel.proven.path = filepath.Join(filepath.Dir(cfg.TunnelKeyFile), "wireguard.peers")
	}
	var err4, err6 error
	m.v4, err4 = m.openStack(nft.IPv4)
	m.v6, err6 = m.openStack(nft.IPv6)
	if err := errors.Join(err4, err6); err != nil {
		return nil, err
	}
	return m, nil
}

// Configure is ConfigureAll with one CIDR.
func (m *Manager) Configure(podCIDR netip.Prefix) error { return m.ConfigureAll(podCIDR) }

// ConfigureAll gives the node its CIDRs of pod addresses: at most one of each family, the primary
// one first. It may be called again with the same ones or one more. Existing pods get no further address.
func (m *Manager) ConfigureAll(podCIDRs ...netip.Prefix) error {
	var byFamily [2]netip.Prefix
	for _, cidr := range podCIDRs {
		f := nft.FamilyOf(cidr.Addr())
		if !cidr.IsValid() || byFamily[f].IsValid() {
			return fmt.Errorf("pod CIDRs %v: must be valid, and at most one of each IP family", podCIDRs)
		}
		byFamily[f] = cidr
	}
	m.cidrMu.Lock()
	defer m.cidrMu.Unlock()
	if err := errors.Join(m.v4.ipam.check(byFamily[nft.IPv4]), m.v6.ipam.check(byFamily[nft.IPv6])); err != nil {
		return err
	}
	if byFamily[nft.IPv6].IsValid() {
		if err := m.inNode(m.checkIPv6); err != nil {
			return err
		}
	}
	m.cidrs = slices.Clone(podCIDRs)
	var errs []error
	for f, s := range m.stacks() {
		if errs = append(errs, s.ipam.configure(byFamily[f])); byFamily[f].IsValid() {
			errs = append(errs, m.rejectUnused(byFamily[f]))
		}
	}
	return errors.Join(errs...)
}

// AddPod gives the pod a network namespace with an address from each CIDR, and returns the
// namespace's path and the primary address. Called again it repairs what is missing and returns the
// same address. The ports of the node that lead to the pod must be free at first.
func (m *Manager) AddPod(ctx context.Context, uid string, ports ...HostPort) (netnsPath string, ip netip.Addr, err error) {
	return m.addPod(ctx, uid, ports, ensureNetNS)
}

func (m *Manager) addPod(ctx context.Context, uid string, ports []HostPort, ensure func(path string) error) (netnsPath string, ip netip.Addr, err error) {
	unlock, err := m.podLocks.lock(ctx, uid)
	if err != nil {
		return "", netip.Addr{}, err
	}
	defer unlock()
	path, old := m.netnsPath(uid), m.PodIPs(uid)
	if len(old) == 0 {
		err := m.inNode(func() error {
			err := checkPorts(m.configured(), ports)
			ports = withLocalhost(ports)
			return err
		})
		if err != nil {
			return "", netip.Addr{}, err
		}
	}
	if len(old) == 0 || !isNetNS(path) { // a running pod would not learn of another address
		if err := m.allocate(uid, ports); err != nil {
			return "", netip.Addr{}, fmt.Errorf("allocate an IP for pod %s: %w", uid, err)
		}
	}
	ips := m.PodIPs(uid)
	if err := ensure(path); err != nil {
		return "", netip.Addr{}, fmt.Errorf("network namespace of pod %s: %w", uid, err)
	}
	if err := m.connect(uid, path, ips); err != nil {
		return "", netip.Addr{}, fmt.Errorf("connect pod %s: %w", uid, err)
	}
	m.notify()
	return path, ips[0], nil
}

// allocate gives the pod the addresses that it lacks. It flushes the conntrack entries of those that it
// has, too: an earlier attempt may have ended between the lease and the flush.
func (m *Manager) allocate(uid string, ports []HostPort) error {
	if err := m.lease(uid, ports); err != nil {
		return err
	}
	for _, ip := range m.PodIPs(uid) {
		if err := m.flushFlows(ip); err != nil {
			return fmt.Errorf("flush conntrack entries of the IP's previous pod: %w", err)
		}
	}
	return nil
}

func (m *Manager) lease(uid string, ports []HostPort) error {
	m.cidrMu.Lock()
	defer m.cidrMu.Unlock()
	if len(m.cidrs) == 0 && len(m.PodIPs(uid)) == 0 {
		return ErrNotConfigured
	}
	for i, cidr := range m.cidrs {
		pool := m.stackOf(cidr.Addr()).ipam
		if _, has := pool.lookup(uid); has {
			continue
		}
		if _, err := pool.allocate(uid, ports, i > 0); err != nil {
			return err
		}
	}
	return nil
}

// Rest starts the IP reuse cooldown for addresses that the cluster still lists for this node's pods. After
// a reboot there is no other record of them. No pod gets one of them while other addresses are free.
func (m *Manager) Rest(known []netip.Addr) (err error) {
	for _, s := range m.stacks() {
		err = errors.Join(err, s.ipam.coolDown(slices.DeleteFunc(slices.Clone(known), func(ip netip.Addr) bool { return !s.family.Has(ip) })))
	}
	return err
}

// PodIP returns the primary address of a pod that has one.
func (m *Manager) PodIP(uid string) (netip.Addr, bool) {
	if ips := m.PodIPs(uid); len(ips) > 0 {
		return ips[0], true
	}
	return netip.Addr{}, false
}

// PodIPs returns all addresses of a pod, the primary one first.
func (m *Manager) PodIPs(uid string) (ips []netip.Addr) {
	for _, s := range m.stacks() {
		if l, ok := s.ipam.lookup(uid); ok && l.Secondary {
			ips = append(ips, l.IP)
		} else if ok {
			ips = slices.Insert(ips, 0, l.IP)
		}
	}
	return ips
}

// Remember stores a pod's policy identity (namespace, labels and named ports) with its lease. The pod may
// be deleted from the API while its processes still run, and the agent may restart meanwhile.
func (m *Manager) Remember(uid string, pod *policy.Pod) error {
	return errors.Join(m.v4.ipam.savePod(uid, pod), m.v6.ipam.savePod(uid, pod))
}

// Recall returns the policy identity that Remember has stored, or nil.
func (m *Manager) Recall(uid string) *policy.Pod {
	return cmp.Or(m.v4.ipam.savedPod(uid), m.v6.ipam.savedPod(uid))
}

// Pods returns the UIDs of all pods that have a lease.
func (m *Manager) Pods() []string {
	uids := append(m.v4.ipam.owners(), m.v6.ipam.owners()...)
	slices.Sort(uids)
	return slices.Compact(uids)
}

// RemovePod undoes AddPod, and resets the connections that the pod leaves unfinished. It is idempotent.
func (m *Manager) RemovePod(ctx context.Context, uid string) error {
	unlock, err := m.podLocks.lock(ctx, uid)
	if err != nil {
		return err
	}
	defer unlock()
	if err := m.disconnect(ctx, uid); err != nil {
		return fmt.Errorf("remove link of pod %s: %w", uid, err)
	}
	if err := removeNetNS(m.netnsPath(uid)); err != nil {
		return fmt.Errorf("remove network namespace of pod %s: %w", uid, err)
	}
	defer m.notify()
	return errors.Join(m.v4.ipam.release(uid), m.v6.ipam.release(uid))
}

// Changed signals that the rules need a sync, for example because pods were added or removed.
func (m *Manager) Changed() <-chan struct{} { return m.changed }

func (m *Manager) notify() {
	select {
	case m.changed <- struct{}{}:
	default: // one is there already
	}
}

// Cleanup removes every pod's network, also what no record names any more,
// and the node's routes and rules.
func (m *Manager) Cleanup(ctx context.Context) error {
	var errs []error
	for _, uid := range m.Pods() {
		errs = append(errs, m.RemovePod(ctx, uid))
	}
	entries, err := os.ReadDir(filepath.Join(m.cfg.RunDir, "netns"))
	if err != nil {
		errs = append(errs, err)
	}
	for _, e := range entries {
		errs = append(errs, removeNetNS(filepath.Join(m.cfg.RunDir, "netns", e.Name())))
	}
	_, err = m.syncFirewall(ctx, false)
	errs = append(errs, err, m.removeStrayLinks(), m.removeSteering(), m.deleteLink(tunnelLink))
	errs = append(errs, m.setGatewayRoute(false), m.SetLocal(netip.Addr{}))
	for _, s := range m.stacks() {
		errs = append(errs, s.removeRules(), s.removeRoutes(), s.ipam.clearCooldown(), s.removeEpochs())
	}
	return errors.Join(errs...)
}

func (m *Manager) netnsPath(uid string) string {
	return filepath.Join(m.cfg.RunDir, "netns", uid)
}

// uidHash is the hash from which a pod's link names and hardware addresses are made.
func uidHash(uid string) [32]byte { return sha256.Sum256([]byte(uid)) }

// linkName is the node's end of a pod's pair: 15 bytes, the kernel's limit.
func linkName(uid string) string {
	h := uidHash(uid)
	return linkPrefix + hex.EncodeToString(h[:6])
}

// hardwareAddr derives a locally administered unicast address.
func hardwareAddr(uid string, side byte) net.HardwareAddr {
	h := uidHash(uid)
	return net.HardwareAddr{0x0a, 0x58 + side, h[8], h[9], h[10], h[11]}
}

// isNotExist reports whether err means that a link or route does not exist.
func isNotExist(err error) bool {
	var noLink netlink.LinkNotFoundError
	return errors.As(err, &noLink) || errors.Is(err, unix.ENODEV) || errors.Is(err, unix.ESRCH) || errors.Is(err, os.ErrNotExist)
}
