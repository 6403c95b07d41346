package network

import (
	"fmt"
	"net/netip"

	"github.com/google/nftables"

	"github.com/shepherd-project/shepherd/agent/network/nft"
	"github.com/shepherd-project/shepherd/agent/network/policy"
	"github.com/shepherd-project/shepherd/agent/network/service"
)

// Counts holds the nftables counters. A counter is reset when its element is replaced: when a Service's
// number of endpoints changes, or the agent starts.
type Counts struct {
	Node   *service.Node            // whose frontends these are
	Fronts map[service.Front]uint64 // new connections
	// DeniedOut and DeniedIn are packets, by the pod that sent them and by the one that they
	// were for. A pod begins at 0, whoever had its address before.
	DeniedOut, DeniedIn map[service.Name]uint64
}

// Counts reads the counters. Dumping large sets is slow, so call it seldom, and not concurrently.
func (m *Manager) Counts() (*Counts, error) {
	conn, err := nftables.New(nftables.WithNetNSFd(m.nodeFD()))
	if err != nil {
		return nil, fmt.Errorf("open nf_tables: %w", err)
	}
	c := &Counts{Fronts: map[service.Front]uint64{}, DeniedOut: map[service.Name]uint64{}, DeniedIn: map[service.Name]uint64{}}
	stacks := m.configured()
	if len(stacks) == 0 {
		stacks = append(stacks, m.v4) // the table of an earlier agent
	}
	for _, s := range stacks {
		sets, err := s.countDenied(conn, c)
		if err != nil {
			return nil, err
		}
		for _, name := range []string{service.SetFronts, service.SetInside} {
			if err := readCounters(conn, sets[name], s.family.Size()+6, func(key []byte, n uint64) { c.Fronts[service.DecodeFront(s.family, key)] += n }); err != nil {
				return nil, err
			}
		}
	}
	return c, nil
}

// countDenied reads the small sets first, and returns all by name. No address gets another owner meanwhile.
func (s *stack) countDenied(conn *nftables.Conn, c *Counts) (map[string]*nftables.Set, error) {
	s.tableMu.Lock()
	defer s.tableMu.Unlock()
	list, err := conn.GetSets(&nftables.Table{Name: tableName, Family: nftables.TableFamily(s.family.Number())})
	if err != nil {
		return nil, fmt.Errorf("list the sets of table %s %s: %w", s.family.Keyword(), tableName, err)
	}
	sets := map[string]*nftables.Set{}
	for _, set := range list {
		sets[set.Name] = set
	}
	c.Node = s.serviceNode(nft.IPv4)
	owners := map[netip.Addr]service.Name{}
	if s.policyPlan != nil {
		for _, pod := range s.policyPlan.Pods {
			owners[pod.IP] = service.Name{Namespace: pod.Namespace, Name: pod.Name}
		}
	}
	for name, pods := range map[string]map[service.Name]uint64{policy.SetDeniedOut: c.DeniedOut, policy.SetDeniedIn: c.DeniedIn} {
		err := readCounters(conn, sets[name], s.family.Size(), func(key []byte, n uint64) {
			if owner, known := owners[s.family.Decode(key)]; known {
				pods[owner] += n // a pod that was removed by force may still run beside its successor
			}
		})
		if err != nil {
			return nil, err
		}
	}
	return sets, nil
}

// readCounters visits the counters of a set's elements whose keys have at least size bytes. s may be nil.
func readCounters(conn *nftables.Conn, s *nftables.Set, size uint32, visit func(key []byte, packets uint64)) error {
	if s == nil {
		return nil
	}
	elements, err := conn.GetSetElements(s)
	if err != nil {
		return fmt.Errorf("read set %s: %w", s.Name, err)
	}
	for _, e := range elements {
		if e.Counter != nil && len(e.Key) >= int(size) {
			visit(e.Key, e.Counter.Packets)
		}
	}
	return nil
}
