package histories

import (
	"flag"
	"fmt"
	"math/rand"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/server"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

var partitionSamples = flag.Int("partitions", 8, "number of random partitions of five servers")

// rareBookmarks: a watch must end by itself, not at its next bookmark.
func rareBookmarks(cfg *server.Config) { cfg.API.BookmarkInterval = 20 * time.Second }

// TestEveryPartitionOfThree tries all 64 states of the six directed links, with all packets
// dropped and, but for mirror images, with only large ones.
//
//gate:proves partial-connectivity
func TestEveryPartitionOfThree(t *testing.T) {
	testenv.Long(t)
	for _, mtu := range []int{0, 1300} {
		for state := range 64 {
			if mtu > 0 && mirrored(state) < state {
				continue
			}
			bits := state << 1
			p := partition{size: 3, mtu: mtu, cut: linksWhere(3, func(link) bool { bits >>= 1; return bits&1 == 1 })}
			t.Run(fmt.Sprintf("mtu%d-%06b", mtu, state), func(t *testing.T) {
				t.Logf("cut: %v", p.cut)
				p.test(t, *first+int64(state))
			})
		}
	}
}

// mirrored is a state of the links with the two followers exchanged.
func mirrored(state int) (image int) {
	for from, to := range []int{1, 0, 4, 5, 2, 3} {
		image |= state >> from & 1 << to
	}
	return image
}

func TestRandomPartitionsOfFive(t *testing.T) {
	testenv.Long(t)
	n := *partitionSamples
	for seed := *first; seed < *first+int64(n); seed++ {
		rng := rand.New(rand.NewSource(seed))
		share := 0.1 + 0.4*rng.Float64()
		p := partition{size: 5, cut: linksWhere(5, func(link) bool { return rng.Float64() < share })}
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Logf("cut: %v; -first %d -partitions 1 selects the same links", p.cut, seed)
			p.test(t, seed)
		})
	}
}

// TestPartialConnectivity has the three cases of the Omni-Paxos paper (EuroSys 2023).
//
//gate:proves partial-connectivity
func TestPartialConnectivity(t *testing.T) {
	testenv.Long(t)
	const hub = 2
	star := func(l link) bool { return l.from != hub && l.to != hub }
	for name, p := range map[string]partition{
		"quorum loss": {size: 5, cut: linksWhere(5, star)},
		"chained":     {size: 5, cut: linksWhere(5, func(l link) bool { return max(l.from-l.to, l.to-l.from) > 1 })},
		"constrained election": {size: 5, cut: linksWhere(5, func(l link) bool { return star(l) || l.from == 0 || l.to == 0 }),
			before: func(s *simulation, servers []*host) { // the hub misses a committed entry
				s.net.Block(servers[0].addr, servers[hub].addr, true)
				s.must(s.send(s.t.Context(), servers[0], "POST", "/api/v1/namespaces", `{"metadata":{"name":"missed"}}`), http.StatusCreated)
			}},
	} {
		t.Run(name, func(t *testing.T) { p.test(t, *first) })
	}
}

// TestElectionsTripNoServer: the survivors of an ordinary failover keep their watches.
//
//gate:proves partial-connectivity
func TestElectionsTripNoServer(t *testing.T) {
	testenv.Long(t)
	for _, c := range []struct {
		name  string
		fault func(*simulation, *host)
	}{
		{"kill", (*simulation).crash},
		{"cable", func(s *simulation, h *host) { s.net.Isolate(h.addr, s.addrs(), true) }},
		{"transfer", func(s *simulation, h *host) { s.check(h.up.Load().Node().Transfer(s.t.Context(), "")) }},
	} {
		t.Run(c.name, func(t *testing.T) {
			ghosts(t, nil, func(t *testing.T, s *simulation) {
				time.Sleep(time.Second)
				leader, watches := s.awaitLeader(), s.watchPodsEverywhere()
				c.fault(s, leader)
				time.Sleep(2 * unreadyWithin)
				for _, h := range s.others(leader) {
					if watches[h].ended.Load() {
						t.Errorf("%s has ended its watch", h.name)
					}
				}
			})
		})
	}
}

// TestFlappingLinksMoveLeadershipSeldom: short outages move nothing, and a fault that follows
// the leader around moves it less and less often.
func TestFlappingLinksMoveLeadershipSeldom(t *testing.T) {
	testenv.Long(t)
	ghosts(t, nil, func(t *testing.T, s *simulation) {
		flap := func(times int, down time.Duration) uint64 {
			term := s.term()
			for range times {
				time.Sleep(time.Second)
				leader := s.awaitLeader()
				s.net.Isolate(leader.addr, []string{s.others(leader)[0].addr}, true)
				time.Sleep(down)
				s.net.Heal()
			}
			return s.term() - term
		}
		if moves := flap(5, time.Second); moves != 0 {
			t.Errorf("outages of a second moved leadership %d times", moves)
		}
		if moves := flap(30, 3*time.Second); moves < 2 || moves > 12 {
			t.Errorf("30 outages in two minutes moved leadership %d times, want 2 to 12", moves)
		}
	})
}

// TestIsolatedServerRefusesFast: it says that it has not acted, so the request may go elsewhere.
func TestIsolatedServerRefusesFast(t *testing.T) {
	testenv.Long(t)
	ghosts(t, nil, func(t *testing.T, s *simulation) {
		alone := s.others(s.awaitLeader())[0]
		s.net.Isolate(alone.addr, s.addrs(), true)
		time.Sleep(unreadyWithin)
		for _, c := range [][3]string{{"GET", ""}, {"GET", "?watch=true&resourceVersion=1"}, {"POST", "", configMap("x", "")}} {
			req, err := http.NewRequestWithContext(t.Context(), c[0], "https://"+alone.addr+configMaps+c[1], strings.NewReader(c[2]))
			s.check(err)
			req.Header.Set("Content-Type", "application/json")
			begun := time.Now()
			resp, err := s.desk.Do(req)
			s.must(readReply(resp, err), http.StatusServiceUnavailable)
			if took := time.Since(begun); took > 300*time.Millisecond || resp.Header.Get(wire.HeaderUnavailable) != "true" || !resp.Close {
				t.Errorf("%v: after %v, with %v; connection closed: %v", c, took, resp.Header, resp.Close)
			}
		}
		s.converge()
		if names := s.names(); len(names) != 0 {
			t.Errorf("the refused write made %v", names)
		}
	})
}
