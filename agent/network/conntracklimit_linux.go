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
	// A pod that has begun more than the greedyShare-th part of all connections, when the
	// conntrack table is full, begins no others for greedyRest.
	greedyShare = 4
	greedyRest  = time.Minute
	// scanPauseFactor: after all connections were looked at, the pause is so many times as long as
	// that took.
	scanPauseFactor = 9
)

// checkConntrackCapacity checks whether the conntrack table is full. If so, the kernel drops the
// first packets of all new connections, and says so only in its own log. Connections that are half
// open or about to end do not count: the kernel drops them for new ones.
//
// The kernel can also count for itself, with "ct count" in a rule. But then each new connection
// of a pod waits until the kernel has looked at all that the pod has: 0.4 ms for 1,000, 7 ms
// for 10,000.
func (m *Manager) checkConntrackCapacity(ctx context.Context) error {
	var count, most int
	err := m.inNode(func() (err error) {
		if count, err = readNumber("/proc/sys/net/netfilter/nf_conntrack_count"); err == nil {
			most, err = readNumber("/proc/sys/net/netfilter/nf_conntrack_max")
		}
		return err
	})
	if errors.Is(err, fs.ErrNotExist) {
		return nil // a kernel without netfilter keeps none
	}
	if err != nil {
		return fmt.Errorf("conntrack capacity: %w", err)
	}
	full := most > 0 && count >= most-most/20
	if began := time.Now(); full && began.After(m.lookAt) {
		all, err := m.callers()
		if err != nil {
			return err
		}
		m.lookAt = time.Now().Add(scanPauseFactor * time.Since(began))
		var greedy []netip.Addr
		var busiest netip.Addr
		for ip, its := range all {
			if its.lasting > most/greedyShare && m.stackOf(ip).ipam.network().Contains(ip) {
				greedy = append(greedy, ip)
			}
			if its.begun > all[busiest].begun {
				busiest = ip
			}
		}
		if len(greedy) > 0 {
			return m.restrain(ctx, greedy)
		}
		if !m.full {
			m.logger.Warn("conntrack table nearly full: new connections will be dropped. Check the source with the most entries, or "+
				"raise the sysctl net.netfilter.nf_conntrack_max",
				"connections", count, "limit", most, "address", busiest, "begun_there", all[busiest].begun)
		}
	}
	m.full = full || m.full && count >= most-most/5
	return nil
}

// restrain takes pods' connections away, and has them begin no others for a while.
func (m *Manager) restrain(ctx context.Context, pods []netip.Addr) error {
	m.logger.Warn("conntrack table full: flushing the entries of pods over their limit and temporarily blocking their new connections",
		"addresses", pods, "pause", greedyRest)
	for _, ip := range pods {
		m.greedy[ip] = time.Now().Add(greedyRest)
	}
	if _, err := m.syncLocked(ctx); err != nil {
		return err
	}
	var errs []error
	for _, ip := range pods {
		errs = append(errs, m.forgetFlows(ip))
	}
	return errors.Join(errs...)
}

// restrained lists the pods that may begin no connections now.
func (m *Manager) restrained() []netip.Addr {
	maps.DeleteFunc(m.greedy, func(_ netip.Addr, until time.Time) bool { return time.Now().After(until) })
	return slices.SortedFunc(maps.Keys(m.greedy), netip.Addr.Compare)
}

// addGreedy drops the first packets of pods that have filled the conntrack table. No other
// packet is asked for that, and none at all while there are no such pods.
func (r *rules) addGreedy(t *nft.Table) {
	set := nft.Set{Name: "greedy", Key: []nft.Type{r.family.Address()}}
	for _, ip := range r.greedy {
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

// calls are how many connections an address has begun. Lasting are those that the kernel
// keeps until their time is over.
type calls struct{ begun, lasting int }

// callers counts the connections that the kernel keeps, by who has begun them.
func (m *Manager) callers() (map[netip.Addr]calls, error) {
	c, err := netlink.Dial(unix.NETLINK_NETFILTER, &netlink.Config{NetNS: m.nodeFD()})
	if err != nil {
		return nil, fmt.Errorf("open conntrack: %w", err)
	}
	defer c.Close()
	all := map[netip.Addr]calls{}
	err = listFlows(c, unix.AF_UNSPEC, nil, func(data []byte) {
		var from tuple
		lasting := false
		attributes(data, func(kind uint16, value, _ []byte) {
			switch kind {
			case flowOriginal:
				from = parseTuple(value)
			case flowStatus:
				lasting = len(value) == 4 && binary.BigEndian.Uint32(value)&assured != 0
			}
		})
		ip := from.source.Addr()
		its := all[ip]
		its.begun++
		if lasting && !closing(data) {
			its.lasting++
		}
		all[ip] = its
	})
	if err != nil {
		return nil, fmt.Errorf("list conntrack entries: %w", err)
	}
	return all, nil
}

// closing says that a connection is one of TCP, and not established any more.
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
