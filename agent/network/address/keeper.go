// Package address manages virtual IPs (VIPs) on a layer 2 network: one of several machines owns an
// address, and another takes it over.
//
// The owner has the VIP on its interface, and announces it by gratuitous ARP, or for IPv6 by neighbour
// discovery, at once and every minute. An owner that receives another machine's announcement releases the
// VIP, unless it has just taken the VIP from that machine.
//
// Invariant: a VIP is never taken from a foreign host that responds. A successor first runs address
// conflict detection (RFC 5227). If a machine was configured with the address by hand, it keeps the
// address, and the log names it. The owner repeats that detection, and reports a host that has come later (rival.go).
// A standby runs it while the cluster still decides about a silent owner (vacancy.go).
//
// Invariant: a VIP has an owner throughout a planned move. The old owner keeps serving, and signals its
// consent by sending a probe for the VIP. The successor then announces the VIP, and the old owner releases
// it. In a handover, its open connections get some more seconds (handover_linux.go).
//
// An old owner that is frozen, or cut off from the servers, never consents. So a claim names the machines
// from which the VIP is taken anyway, and a VIP can have a lifetime, after which the kernel removes it
// unless this process renews it. A VIP without one stays while the process is down.
package address

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"
)

// syncInterval is how often addresses and interfaces are reconciled, because other programs change them
// too.
const syncInterval = time.Second

// MinLifetime is the shortest lifetime that is renewed in time.
const MinLifetime = 3 * syncInterval

// Config of a Keeper.
type Config struct {
	// Dir has a file for each address that this machine holds. It must not outlive
	// a restart of the machine.
	Dir string
	// Lifetime is how long an address stays without this process, in whole seconds;
	// 0: for ever.
	Lifetime time.Duration
	// RouteDelay, if not 0, says that a provider routes each VIP to its owner, and how long that may take.
	// A VIP then needs no local subnet, replies for it are no conflict, and its former owner keeps it this long.
	RouteDelay time.Duration
	// Logger may be nil.
	Logger hclog.Logger
}

// Claim is the desired state of a VIP on this machine.
type Claim struct {
	// Mine makes this machine the owner. Otherwise it keeps the VIP only until another machine announces
	// it.
	Mine bool
	// Expected says that the owner seems to have failed, and that this machine would be the next one. It then
	// begins its conflict detection, and claims nothing.
	Expected bool
	// From lists machines from which the VIP may be taken although they still respond for it.
	From []netip.Addr
	// Lifetime, if not 0, replaces that of the Config. It counts in whole seconds, and as at least MinLifetime.
	Lifetime time.Duration
	// Handover says that the move is planned, so that open TCP connections finish on the old owner. Both
	// machines need it.
	Handover bool
}

func (c Claim) equal(o Claim) bool {
	sameRole := c.Mine == o.Mine && c.Expected == o.Expected
	return sameRole && slices.Equal(c.From, o.From) && c.Lifetime == o.Lifetime && c.Handover == o.Handover
}

// Keeper is the VIP manager of this machine. Its methods are safe for concurrent use.
type Keeper struct {
	cfg    Config
	logger hclog.Logger
	// node is the namespace of the machine's interfaces; nil: that of the process.
	node *netns.NsHandle

	// Trouble, if set before Run, is called after each failed attempt to acquire a VIP. It must not block.
	Trouble func(addr netip.Addr, why string)
	// HandedOver, if set before Run, is called when a successor has taken a VIP in a handover, before Held
	// shows that. The open connections have HandoverTime left. It must not block.
	HandedOver func(addr netip.Addr)

	mu        sync.Mutex
	want      map[netip.Addr]Claim
	held      []netip.Addr
	conflicts map[netip.Addr]string
	isolated  bool
	kick      chan struct{}
}

// New opens the records of an earlier process. What it held is kept until Set says
// something else.
func New(cfg Config) (*Keeper, error) {
	if !filepath.IsAbs(cfg.Dir) {
		return nil, fmt.Errorf("VIP state directory %q: must be an absolute path", cfg.Dir)
	}
	if cfg.Lifetime != 0 && (cfg.Lifetime < MinLifetime || cfg.Lifetime%time.Second != 0) {
		return nil, fmt.Errorf("VIP lifetime %v: must be whole seconds, and at least %v", cfg.Lifetime, MinLifetime)
	}
	if cfg.Logger == nil {
		cfg.Logger = hclog.NewNullLogger()
	}
	k := &Keeper{cfg: cfg, logger: cfg.Logger, want: map[netip.Addr]Claim{}, kick: make(chan struct{}, 1)}
	recorded, err := k.recorded()
	if err != nil {
		return nil, err
	}
	for _, addr := range recorded {
		k.want[addr] = Claim{Mine: true}
	}
	return k, nil
}

// Set replaces the desired state. VIPs that it omits are released.
func (k *Keeper) Set(want map[netip.Addr]Claim) {
	k.mu.Lock()
	same := maps.EqualFunc(k.want, want, Claim.equal)
	k.want = maps.Clone(want)
	k.mu.Unlock()
	if same {
		return
	}
	select {
	case k.kick <- struct{}{}:
	default:
	}
}

// SetIsolated says whether this machine seems to be cut off from the network. Its addresses may move
// meanwhile, so it keeps them without announcements, and releases them as soon as another machine replies.
func (k *Keeper) SetIsolated(isolated bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.isolated != isolated {
		k.isolated = isolated
		select {
		case k.kick <- struct{}{}:
		default:
		}
	}
}

// Held returns the VIPs that this machine owns now, sorted.
func (k *Keeper) Held() []netip.Addr {
	k.mu.Lock()
	defer k.mu.Unlock()
	return slices.Clone(k.held)
}

// Conflict returns the MAC address of another machine that keeps responding for a VIP that this one is to have, or "".
func (k *Keeper) Conflict(addr netip.Addr) string {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.conflicts[addr]
}

// Cleanup removes the VIPs of this and earlier processes. Run must have returned.
func (k *Keeper) Cleanup() error {
	k.removeHandoverTables()
	recorded, err := k.recorded()
	if err != nil || len(recorded) == 0 {
		return err
	}
	node, err := k.handle()
	if err != nil {
		return err
	}
	defer node.Close()
	var errs []error
	for _, addr := range recorded {
		errs = append(errs, k.release(node, addr))
	}
	return errors.Join(errs...)
}

// release removes a VIP from the interface, and then its record.
//
// Invariant: a VIP that is on an interface has a record or is about to expire, so a restarted agent can find
// and remove it. For the same reason eventLoop.acquire writes the record first.
func (k *Keeper) release(node *netlink.Handle, addr netip.Addr) error {
	if err := remove(node, addr); err != nil {
		return err
	}
	return k.forget(addr)
}

func (k *Keeper) forget(addr netip.Addr) error {
	if err := os.Remove(k.record(addr)); err != nil && !errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("remove VIP record: %w", err)
	}
	return nil
}

func (k *Keeper) record(addr netip.Addr) string { return filepath.Join(k.cfg.Dir, addr.String()) }

func (k *Keeper) recorded() (list []netip.Addr, err error) {
	entries, err := os.ReadDir(k.cfg.Dir)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, fmt.Errorf("list VIPs: %w", err)
	}
	for _, e := range entries {
		addr, err := netip.ParseAddr(e.Name())
		if err != nil {
			return nil, fmt.Errorf("%s is not a valid VIP record: remove it", filepath.Join(k.cfg.Dir, e.Name()))
		}
		list = append(list, addr)
	}
	return list, nil
}

// Run maintains the VIPs until ctx ends. They stay afterwards, for the lifetimes that were set last.
func (k *Keeper) Run(ctx context.Context) error {
	if err := os.MkdirAll(k.cfg.Dir, 0o700); err != nil {
		return fmt.Errorf("VIP state directory: %w", err)
	}
	node, err := k.handle()
	if err != nil {
		return err
	}
	defer node.Close()
	loop := &eventLoop{Keeper: k, node: node, claims: map[netip.Addr]*vipState{}, sockets: map[segment]*packetSocket{}, events: make(chan linkEvent, 64),
		sweepAt: time.Now().Add(sweepDelay)}
	defer loop.close()
	return loop.run(ctx)
}

// isGone reports whether err means that an interface is missing or down.
func isGone(err error) bool {
	return errors.Is(err, unix.ENETDOWN) || errors.Is(err, unix.ENXIO) || errors.Is(err, unix.ENODEV)
}
