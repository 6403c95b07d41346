// Package address holds addresses that belong to no machine: of all that may have
// one, one has it, and another takes it over.
//
// The holder has the address on its interface and says so by ARP, or for IPv6 by neighbour
// discovery, at once and each minute. A successor asks first (RFC 5227), and takes only what
// nobody answers for: an address that another machine was given by hand stays there, and the
// log says whose it is. A holder that hears another's announcement lets go.
//
// An address that is to move is never without a holder. The old one goes on and lets
// the new one know that it may begin: it asks for the address itself, which only a
// machine does that claims none. The new one announces itself, and the old one hears
// that. So nobody has to know who had an address before, and a machine that is cut
// off from the servers, which cannot know that another was named, keeps what it has
// for as long as it lives.
//
// Nothing but an announcement takes an address away: it stays while the agent is
// stopped, and while all servers are. Only for programs that answer at the address
// themselves there is a lifetime, which the kernel counts: a process that was killed
// or stands still does not renew it, and the address leaves a machine where nobody
// answers. Who gives a lifetime also names the others that may have had the address;
// from these it is taken without waiting for the kernel.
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

// lookInterval is how often addresses and interfaces are looked at: others change
// them too.
const lookInterval = time.Second

// MinLifetime is the shortest lifetime that is renewed in time.
const MinLifetime = 3 * lookInterval

// Config of a Keeper.
type Config struct {
	// Dir has a file for each address that this machine holds. It must not outlive
	// a restart of the machine.
	Dir string
	// Lifetime is how long an address stays without this process, in whole seconds;
	// 0: for ever.
	Lifetime time.Duration
	// Logger may be nil.
	Logger hclog.Logger
}

// Claim is what a machine is to do about an address.
type Claim struct {
	// Mine: this machine is to have it. Otherwise it only keeps what it has until
	// another one announces it.
	Mine bool
	// From are addresses of machines that it may be taken from while they answer
	// for it.
	From []netip.Addr
}

func (c Claim) equal(o Claim) bool { return c.Mine == o.Mine && slices.Equal(c.From, o.From) }

// Keeper holds addresses for this machine. Its methods are safe for concurrent use.
type Keeper struct {
	cfg    Config
	logger hclog.Logger
	// node is the namespace of the machine's interfaces; nil: that of the process.
	node *netns.NsHandle

	// Trouble, if set before Run, is called as long as this machine cannot have an address
	// that is to be its own, each time that it has tried. It must not block.
	Trouble func(addr netip.Addr, why string)

	mu       sync.Mutex
	want     map[netip.Addr]Claim
	held     []netip.Addr
	isolated bool
	kick     chan struct{}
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

// Set says what this machine is to do about addresses; what is not named is let go.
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
// meanwhile, so it keeps them without announcements, and lets go as soon as another machine replies.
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

// Held are the addresses that this machine has now, in order.
func (k *Keeper) Held() []netip.Addr {
	k.mu.Lock()
	defer k.mu.Unlock()
	return slices.Clone(k.held)
}

// Cleanup takes off what this and earlier processes hold. Run must have returned.
func (k *Keeper) Cleanup() error {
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
		errs = append(errs, k.letGo(node, addr))
	}
	return errors.Join(errs...)
}

// letGo forgets an address when it is off the interface, never before.
func (k *Keeper) letGo(node *netlink.Handle, addr netip.Addr) error {
	if err := remove(node, addr); err != nil {
		return err
	}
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

// Run holds the addresses until ctx ends. What has no lifetime stays then.
func (k *Keeper) Run(ctx context.Context) error {
	if err := os.MkdirAll(k.cfg.Dir, 0o700); err != nil {
		return fmt.Errorf("VIP state directory: %w", err)
	}
	node, err := k.handle()
	if err != nil {
		return err
	}
	defer node.Close()
	w := &watch{Keeper: k, node: node, claims: map[netip.Addr]*holding{}, lines: map[segment]*line{}, heard: make(chan heard, 64)}
	defer w.close()
	return w.run(ctx)
}

// isGone tells the kernel's ways to say that an interface is not there or down.
func isGone(err error) bool {
	return errors.Is(err, unix.ENETDOWN) || errors.Is(err, unix.ENXIO) || errors.Is(err, unix.ENODEV)
}
