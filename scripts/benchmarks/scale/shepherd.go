package main

import (
	"context"
	"log"
	"strings"

	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"github.com/shepherd-project/shepherd/agent/upstream"
	"github.com/shepherd-project/shepherd/scripts/benchmarks/internal/harness"
)

// shepherd is three servers with default settings, except for a larger pod CIDR.
type shepherd struct {
	harness.Cluster
	bin    string
	fleet  *harness.Fleet
	leader int // as of the last call of whole
	term   uint64
}

func (s *shepherd) String() string { return "Shepherd" }

func (s *shepherd) start(ctx context.Context, dir string) (err error) {
	s.ChangeClient = configureClient
	if err := s.Start(ctx, s.bin, dir, 3, "--cluster-cidr", podCIDR); err != nil {
		return err
	}
	if s.fleet, err = harness.NewFleet(&s.Cluster); err != nil {
		return err
	}
	return s.whole(ctx)
}

// whole waits until all servers are ready, and notes the leader and the term.
func (s *shepherd) whole(ctx context.Context) error {
	leader, term, err := s.AwaitHealthy(ctx)
	if err == nil {
		s.leader, s.term = leader, term
	}
	return err
}

func (s *shepherd) showLeaderLosses() {
	for _, server := range s.Servers {
		for line := range strings.Lines(server.Output()) {
			if strings.Contains(line, "the leader is lost") || strings.Contains(line, "stepping down") {
				log.Printf("server %s: %s", server.Name, line)
			}
		}
	}
}

// admin talks to a follower, so each write makes the extra hop.
func (s *shepherd) admin() kubernetes.Interface { return s.Servers[(s.leader+1)%len(s.Servers)].Client }

// connect gives the node an agent's certificate, and the agent's own failover transport.
func (s *shepherd) connect(n *node) error {
	agent, err := s.fleet.NewNode(n.name)
	if err != nil {
		return err
	}
	n.pool, n.transport, n.heartbeat = agent.Pool, agent.API, agent.Heartbeat
	n.client, err = newClient(&rest.Config{Host: "https://" + upstream.Host, Transport: agent.API})
	return err
}
