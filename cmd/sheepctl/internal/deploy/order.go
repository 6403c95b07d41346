package deploy

import (
	"fmt"
	"slices"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cmd/internal/layout"
)

// The order of restarts. An unhealthy server comes first, because the restart may be its repair.
const (
	turnUnhealthy = iota
	turnFollower
	turnLeader
	turnAgent
)

func turnOf(s *service, status wire.ClusterStatus) int {
	switch m, _ := s.in(status); { // mayRestart refuses a server that is no member
	case s.role == layout.Agent:
		return turnAgent
	case !m.Healthy:
		return turnUnhealthy
	case m.Name != status.Leader:
		return turnFollower
	}
	return turnLeader
}

// mayRestart fails if the restart of a server could cost the quorum.
func mayRestart(s *service, status wire.ClusterStatus) error {
	if s.role != layout.Server {
		return nil
	}
	m, err := s.in(status)
	if err != nil {
		return err
	}
	// An unhealthy server may still vote. The change may be its repair, so a majority without it is enough.
	others := slices.DeleteFunc(slices.Clone(status.Members), func(other wire.Member) bool { return other.ID == m.ID })
	sound := slices.DeleteFunc(slices.Clone(others), func(other wire.Member) bool { return healthyVoters(other) != nil })
	if err := healthyVoters(others...); err != nil && (m.Healthy || len(sound) <= len(status.Members)/2) {
		return fmt.Errorf("server %s restarts only while all others are healthy, but %w", s.name(), err)
	}
	return nil
}
