package network

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	"golang.zx2c4.com/wireguard/wgctrl"
	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"

	"github.com/shepherd-project/shepherd/api/base/atomicfile"
)

// Two nodes use WireGuard if either address is public, even on one link. Their traffic may have worked without it,
// so it moves only after a handshake. Until then the path is reported as unencrypted.
//
// Invariant: traffic that has moved does not fall back because the tunnel is silent, not even after a reboot.
// Otherwise whoever can drop its packets could read the traffic. It falls back only if the API says that the other
// node cannot encrypt any more.

// UnencryptedRemedy is what to do about PeerProbe.Unencrypted.
var UnencryptedRemedy = fmt.Sprintf("allow UDP port %d between the nodes, also in the provider's firewall. Both need "+
	"the kernel module wireguard and an agent of this release. Their traffic then moves into the tunnel by itself", tunnelPort)

const (
	olderAgent  = "its agent is older than this one"
	noHandshake = "there was no WireGuard handshake yet"
)

// encrypts reports whether both ends of the route want the tunnel for encryption.
func (r *NodeRoute) encrypts() bool { return r.Public && r.EncryptsPublic }

// publicKey returns the node's WireGuard key, or "".
func (r *NodeRoute) publicKey() string {
	o, err := parseOffer(r.Tunnel)
	if err != nil || o.port == 0 {
		return ""
	}
	return o.key.String()
}

// provenPeers holds the public keys of the nodes whose traffic has moved into the tunnel. Its file has one key per line.
type provenPeers struct {
	path  string
	keys  map[string]bool // nil until the file is read
	saved string
}

func (p *provenPeers) load() error {
	if p.keys != nil {
		return nil
	}
	text, err := atomicfile.Read(p.path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("read the list of encrypted peers: %w", err)
	}
	p.keys, p.saved = map[string]bool{}, text
	for key := range strings.FieldsSeq(text) {
		p.keys[key] = true
	}
	return nil
}

// save forgets the nodes that have left or no longer encrypt, and writes the file if it differs.
func (p *provenPeers) save(nodes []NodeRoute) error {
	current := map[string]bool{}
	for i := range nodes {
		if nodes[i].encrypts() {
			current[nodes[i].publicKey()] = true
		}
	}
	maps.DeleteFunc(p.keys, func(key string, proven bool) bool { return !proven || !current[key] })
	text := strings.Join(slices.Sorted(maps.Keys(p.keys)), "\n")
	if text == p.saved {
		return nil
	}
	if err := atomicfile.Save(p.path, []byte(text), 0o600); err != nil {
		return fmt.Errorf("save the list of encrypted peers: %w", err)
	}
	p.saved = text
	return nil
}

// prove reports whether the traffic with a public peer belongs in the tunnel. An earlier proof does not count
// against a plain route, which an agent of v0.10.0 may have set since.
func (t *tunnel) prove(f tunnelNode, alive bool) bool {
	key := f.publicKey()
	provenEarlier := t.proven.keys[key] && !f.direct
	provenNow := alive && t.steers()
	proven := provenEarlier || provenNow
	if t.proven.keys != nil {
		t.proven.keys[key] = proven
	}
	return proven
}

// steers reports whether open connections would survive a move into the tunnel.
func (m *Manager) steers() bool {
	m.tableMu.Lock()
	defer m.tableMu.Unlock()
	return !slices.ContainsFunc(m.configured(), func(s *stack) bool { return !s.steers })
}

// hasNewHandshake reports whether a waiting peer's traffic can now move into the tunnel. Both ends ask often, so that
// they move at about the same time.
func (t *tunnel) hasNewHandshake(now time.Time, waiting []path) (found bool, err error) {
	awaited := map[string]bool{}
	for _, p := range waiting {
		awaited[p.publicKey()] = true
	}
	if len(awaited) == 0 {
		return false, nil
	}
	err = t.withWireGuard(func(c *wgctrl.Client) error {
		device, err := c.Device(tunnelLink)
		if err != nil {
			return err
		}
		found = slices.ContainsFunc(device.Peers, func(p wgtypes.Peer) bool { return awaited[p.PublicKey.String()] && isAlive(now, p) })
		return nil
	})
	if isNotExist(err) { // SyncRoutes has just removed it, or will restore it
		return false, nil
	}
	return found, err
}

// TunnelSources maps the address from which a public node sends into the tunnel to its node IP, which it would use
// on a direct route. The caller must not change the map.
func (m *Manager) TunnelSources() map[netip.Addr]netip.Addr {
	if sources := m.tunnel.sources.Load(); sources != nil {
		return *sources
	}
	return nil
}

func (t *tunnel) setSources(nodes []NodeRoute) {
	sources := map[netip.Addr]netip.Addr{}
	for i := range nodes {
		if n := &nodes[i]; n.encrypts() {
			sources[routedAddress(n.PodCIDR)] = n.NodeIP
		}
	}
	t.sources.Store(&sources)
}
