package network

import (
	"fmt"
	"net/netip"

	"github.com/google/nftables"

	"github.com/shepherd-project/shepherd/agent/network/nft"
	"github.com/shepherd-project/shepherd/agent/network/policy"
	"github.com/shepherd-project/shepherd/agent/network/service"
)

// Counts is what the kernel has counted at the elements of the packet filter. A count
// begins anew when its element is written again: when a Service gets another number of
// endpoints, or the agent starts.
type Counts struct {
	Node   *service.Node            // whose fronts these are
	Fronts map[service.Front]uint64 // connections that began
	// DeniedOut and DeniedIn are packets, by the pod that sent them and by the one that they
	// were for. A pod begins at 0, whoever had its address before.
	DeniedOut, DeniedIn map[service.Name]uint64
}

// Counts reads them. The kernel is slow at listing large sets: it is for who asks now and
// then, one at a time.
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
			if err := read(conn, sets[name], s.family.Size()+6, func(key []byte, n uint64) { c.Fronts[service.DecodeFront(s.family, key)] += n }); err != nil {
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
	if s.policed != nil {
		for _, pod := range s.policed.Pods {
			owners[pod.Addr()] = service.Name{Namespace: pod.Namespace, Name: pod.Name}
		}
	}
	for name, pods := range map[string]map[service.Name]uint64{policy.SetDeniedOut: c.DeniedOut, policy.SetDeniedIn: c.DeniedIn} {
		err := read(conn, sets[name], s.family.Size(), func(key []byte, n uint64) {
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

// read tells the counts of a set's elements by their keys, which have at least size bytes.
// The set may not be there.
func read(conn *nftables.Conn, s *nftables.Set, size uint32, tell func(key []byte, packets uint64)) error {
	if s == nil {
		return nil
	}
	elements, err := conn.GetSetElements(s)
	if err != nil {
		return fmt.Errorf("read set %s: %w", s.Name, err)
	}
	for _, e := range elements {
		if e.Counter != nil && len(e.Key) >= int(size) {
			tell(e.Key, e.Counter.Packets)
		}
	}
	return nil
}
