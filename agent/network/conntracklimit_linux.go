package network

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/google/nftables/expr"
	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/network/nft"
)

const (
	// When the conntrack table is full, a pod that holds more than 1/podLimitDivisor of it may open no
	// connections for blockDuration.
	podLimitDivisor = 4
	blockDuration   = time.Minute
	// scanPauseFactor is the pause after a scan of the table, as a multiple of the scan's duration.
	scanPauseFactor = 9
)

// checkConntrackCapacity handles a full conntrack table. The kernel then drops all new connections, and
// says so only in its own log.
//
// Invariant: connections are flushed only while the table is nearly full, and only those of a local pod
// over its limit. In any other case it only warns. Half-open and closing connections do not count against
// a pod, because the kernel evicts them for new ones.
//
// A "ct count" rule could enforce the limit in the kernel. But each new connection would then wait for a
// scan of all the pod's connections: 0.4 ms for 1,000, and 7 ms for 10,000.
func (m *Manager) checkConntrackCapacity(ctx context.Context) error {
	var count, limit int
	err := m.inNode(func() (err error) {
		if count, err = readNumber("/proc/sys/net/netfilter/nf_conntrack_count"); err == nil {
			limit, err = readNumber("/proc/sys/net/netfilter/nf_conntrack_max")
		}
		return err
	})
	if errors.Is(err, fs.ErrNotExist) {
		return nil // a kernel without netfilter keeps none
	}
	if err != nil {
		return fmt.Errorf("conntrack capacity: %w", err)
	}
	full := limit > 0 && count >= limit-limit/20
	if began := time.Now(); full && began.After(m.nextScan) {
		all, err := m.usageBySource()
		if err != nil {
			return err
		}
		m.nextScan = time.Now().Add(scanPauseFactor * time.Since(began))
		var overLimit []netip.Addr
		var busiest netip.Addr
		for ip, usage := range all {
			if usage.assured > limit/podLimitDivisor && m.stackOf(ip).ipam.network().Contains(ip) {
				overLimit = append(overLimit, ip)
			}
			if usage.total > all[busiest].total {
				busiest = ip
			}
		}
		if len(overLimit) > 0 {
			return m.blockPods(ctx, overLimit)
		}
		if !m.conntrackFull {
			m.logger.Warn("conntrack table nearly full: new connections will be dropped. Check the source with the most entries, or "+
				"raise the sysctl net.netfilter.nf_conntrack_max",
				"connections", count, "limit", limit, "address", busiest, "begun_there", all[busiest].total)
		}
	}
	m.conntrackFull = full || m.conntrackFull && count >= limit-limit/5
	return nil
}

// blockPods flushes the pods' conntrack entries, and blocks their new connections for blockDuration.
func (m *Manager) blockPods(ctx context.Context, pods []netip.Addr) error {
	m.logger.Warn("conntrack table full: flushing the entries of pods over their limit and temporarily blocking their new connections",
		"addresses", pods, "pause", blockDuration)
	for _, ip := range pods {
		m.blockedUntil[ip] = time.Now().Add(blockDuration)
	}
	if _, err := m.syncLocked(ctx); err != nil {
		return err
	}
	var errs []error
	for _, ip := range pods {
		errs = append(errs, m.flushFlows(ip))
	}
	return errors.Join(errs...)
}

// blockedPods lists the pods whose new connections are blocked now.
func (m *Manager) blockedPods() []netip.Addr {
	maps.DeleteFunc(m.blockedUntil, func(_ netip.Addr, until time.Time) bool { return time.Now().After(until) })
	return slices.SortedFunc(maps.Keys(m.blockedUntil), netip.Addr.Compare)
}

// addBlocked drops the new connections of pods that have filled the conntrack table. Only first packets
// pass this chain, and it does not exist while no pod is blocked.
func (r *rules) addBlocked(t *nft.Table) {
	set := nft.Set{Name: "greedy", Key: []nft.Type{r.family.Address()}}
	for _, ip := range r.blocked {
		if r.family.Has(ip) {
			set.Elements = append(set.Elements, nft.At(ip).Element())
		}
	}
	if len(set.Elements) == 0 {
		return
	}
	t.Sets = append(t.Sets, set)
	t.Chains = append(t.Chains, nft.Chain{Name: "restrain", Hook: &nft.Hook{Type: "nat", Number: unix.NF_INET_PRE_ROUTING, Priority: beforeRouting - 1},
		Rules: []nft.Rule{append(r.in(sourceAt, set.Name), &expr.Verdict{Kind: expr.VerdictDrop})}})
}

// conntrackUsage counts the entries that one address has originated. The kernel does not evict assured
// ones before their timeout.
type conntrackUsage struct{ total, assured int }

// usageBySource counts the conntrack entries by source address.
func (m *Manager) usageBySource() (map[netip.Addr]conntrackUsage, error) {
	c, err := netlink.Dial(unix.NETLINK_NETFILTER, &netlink.Config{NetNS: m.nodeFD()})
	if err != nil {
		return nil, fmt.Errorf("open conntrack: %w", err)
	}
	defer c.Close()
	all := map[netip.Addr]conntrackUsage{}
	err = listFlows(c, unix.AF_UNSPEC, nil, func(data []byte) {
		var from tuple
		isAssured := false
		attributes(data, func(kind uint16, value, _ []byte) {
			switch kind {
			case flowOriginal:
				from = parseTuple(value)
			case flowStatus:
				isAssured = len(value) == 4 && binary.BigEndian.Uint32(value)&assured != 0
			}
		})
		ip := from.source.IP
		usage := all[ip]
		usage.total++
		if isAssured && !closing(data) {
			usage.assured++
		}
		all[ip] = usage
	})
	if err != nil {
		return nil, fmt.Errorf("list conntrack entries: %w", err)
	}
	return all, nil
}

// closing reports whether an entry is of a TCP connection that is no longer established.
func closing(flow []byte) (closing bool) {
	const flowProtocol, protocolTCP, stateTCP, established = 4, 1, 1, 3
	attributes(flow, func(kind uint16, value, _ []byte) {
		if kind == flowProtocol {
			attributes(value, func(kind uint16, value, _ []byte) {
				if kind == protocolTCP {
					attributes(value, func(kind uint16, value, _ []byte) {
						closing = closing || kind == stateTCP && len(value) == 1 && value[0] != established
					})
				}
			})
		}
	})
	return closing
}

func readNumber(path string) (int, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return 0, err
	}
	return strconv.Atoi(strings.TrimSpace(string(text)))
}
