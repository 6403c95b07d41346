package agent

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/shepherd-project/shepherd/agent/dns"
	"github.com/shepherd-project/shepherd/agent/dns/responder"
	"github.com/shepherd-project/shepherd/agent/internal/problem"
	"github.com/shepherd-project/shepherd/agent/network"
	"github.com/shepherd-project/shepherd/agent/network/service"
)

// nameSource tells what the cluster's names stand for.
type nameSource interface {
	// Names returns what Services are called, nil if nothing has changed since that
	// version. Version 0 says that nothing is known yet.
	Names(since uint64) (*service.Names, uint64)
	// Range is where the addresses of Services are, if that is known.
	Range() netip.Prefix
}

// names keeps the node's responder, and knows what pods ask for names.
type names struct {
	cfg      *DNSConfig
	source   nameSource
	nodes    func() []netip.Prefix // the networks of all pods
	keeper   *dns.Keeper
	network  *network.Manager
	logger   hclog.Logger
	problems *problem.Set
	kick     chan struct{}
	changed  func() // pods are to ask somebody else

	// As the source told them last. They belong to the goroutine of run.
	last    *service.Names
	version uint64
	alone   bool // nobody is known to ask for other names

	mu     sync.Mutex
	known  bool
	server netip.Addr // what pods ask
}

// run keeps the responder until ctx ends, and leaves it running. Many changes at
// once become one.
func (n *names) run(ctx context.Context, period time.Duration) {
	ticker := time.NewTicker(period)
	defer ticker.Stop()
	for ctx.Err() == nil {
		began := time.Now()
		guard(n.logger, "dns", func() { n.sync(ctx) })
		throttle(ctx, began)
		select {
		case <-ticker.C:
		case <-n.kick:
		case <-n.keeper.Ended():
		case <-ctx.Done():
		}
	}
}

func (n *names) sync(ctx context.Context) {
	names, version := n.source.Names(n.version)
	if version == 0 {
		return
	}
	if names != nil {
		n.last, n.version = names, version
	}
	err := n.answer(ctx)
	if ctx.Err() != nil {
		return
	}
	n.report(err)
	server := n.last.Server
	n.mu.Lock()
	if err != nil && n.server != server && !n.keeper.Running() {
		server = netip.Addr{} // nobody has ever answered there: the machine's servers know other names at least
	}
	fresh := !n.known || n.server != server
	n.known, n.server = true, server
	n.mu.Unlock()
	if fresh {
		n.changed()
	}
}

// answer has the responder answer, unless somebody's pods do, or nobody.
func (n *names) answer(ctx context.Context) error {
	if !n.last.Served {
		return errors.Join(n.network.SetLocal(netip.Addr{}), n.keeper.Stop(ctx))
	}
	self := n.last.Server
	servers, zones, err := n.cfg.upstreams(self, machineResolvConf, upstreamResolvConf)
	if err != nil {
		return err
	}
	if alone := len(servers) == 0; alone != n.alone {
		if n.alone = alone; alone {
			n.logger.Warn("pods cannot resolve external names: " + machineResolvConf + " lists no upstream DNS server; set --dns-servers")
		}
	}
	all := &responder.Names{Domain: n.cfg.Domain, Servers: servers, Zones: zones, Services: n.last.Services, Networks: n.nodes()}
	if within := n.source.Range(); within.IsValid() {
		all.Networks = append(all.Networks, within)
	}
	return errors.Join(n.keeper.Sync(ctx, self, all), n.network.SetLocal(self))
}

// servers is what pods ask for the cluster's names: nobody on a cluster that has
// no such address. ok is false before that is known.
func (n *names) servers() (list []string, ok bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.server.IsValid() {
		list = []string{n.server.String()}
	}
	return list, n.known
}

func (c *Config) dns() (dns.Config, error) {
	dc := dns.Config{Dir: filepath.Join(c.RunDir, "dns"), CgroupRoot: strings.Trim(c.CgroupRoot, "/") + "-dns", Program: c.DNSPath}
	if dc.Program == "" {
		self, err := os.Executable()
		if err != nil {
			return dc, err
		}
		dc.Program = filepath.Join(filepath.Dir(self), "shepherd-dns")
	}
	if c.Logger != nil {
		dc.Logger = c.Logger.Named("dns")
	}
	return dc, nil
}

// cleanupNames ends the responder.
func cleanupNames(ctx context.Context, cfg *Config) (err error) {
	dc, err := cfg.dns()
	if err != nil {
		return err
	}
	k, err := dns.New(dc)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, k.Close()) }()
	if err := k.Stop(ctx); err != nil {
		return fmt.Errorf("stop the node-local DNS server: %w", err)
	}
	return nil
}
