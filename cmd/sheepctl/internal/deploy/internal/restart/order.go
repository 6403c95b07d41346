package restart

import (
	"fmt"
	"slices"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/machine"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/objects"
)

// The order of restarts. An unhealthy server comes first, because the restart may be its repair.
const (
	TurnUnhealthy = iota
	TurnFollower
	TurnLeader
	TurnAgent
)

func TurnOf(s *machine.Service, status wire.ClusterStatus) int {
	switch m, _ := s.In(status); { // MayRestart refuses a server that is no member
	case s.Role == layout.Agent:
		return TurnAgent
	case !m.Healthy:
		return TurnUnhealthy
	case m.Name != status.Leader:
		return TurnFollower
	}
	return TurnLeader
}

// MayRestart fails if the restart of a server could cost the quorum.
func MayRestart(s *machine.Service, status wire.ClusterStatus) error {
	if s.Role != layout.Server {
		return nil
	}
	m, err := s.In(status)
	if err != nil {
		return err
	}
	// An unhealthy server may still vote. The change may be its repair, so a majority without it is enough.
	others := slices.DeleteFunc(slices.Clone(status.Members), func(other wire.Member) bool { return other.ID == m.ID })
	sound := slices.DeleteFunc(slices.Clone(others), func(other wire.Member) bool { return objects.HealthyVoters(other) != nil })
	if err := objects.HealthyVoters(others...); err != nil && (m.Healthy || len(sound) <= len(status.Members)/2) {
		return fmt.Errorf("server %s restarts only while all others are healthy, but %w", s.Name(), err)
	}
	return nil
}
