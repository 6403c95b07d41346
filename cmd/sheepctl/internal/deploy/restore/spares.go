package restore

import (
	"context"
	"slices"
	"strings"

	"github.com/shepherd-project/shepherd/api/volume/replica/drbdhost"
	"github.com/shepherd-project/shepherd/api/volume/volumemove"
	"github.com/shepherd-project/shepherd/cluster/pki"
	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/machine"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/transfer"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/session"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/remote"
)

// A machine that still has a rehearsal counts as blank. The plan does not see its files, and the first action removes them.

// earlierRehearsals are those that the listed machines still have.
type earlierRehearsals struct {
	*session.Connection
	*content

	continuedID string             // the cluster ID of the unfinished rehearsal that this run continues
	ended       []*machine.Service // of the others, as they were found
}

// blank spares only an unfinished rehearsal of this backup, if this run is a rehearsal too.
func (e *earlierRehearsals) blank(ctx context.Context, rehearses bool) error {
	rehearsing := e.Services(func(s *machine.Service) bool { return pki.IsRehearsal(s.Joined.ClusterID) })
	for _, s := range rehearsing {
		if !rehearses || s.Role != layout.Server {
			continue
		}
		marker, err := s.Host.Read(ctx, s.DataDir()+"/"+machine.RestoreMarker)
		if err != nil {
			return err
		}
		if strings.HasPrefix(marker, e.identity()+"\n") {
			e.continuedID = s.Joined.ClusterID
		}
	}
	for _, s := range rehearsing {
		if s.Joined.ClusterID == e.continuedID {
			continue
		}
		if s.Host.EndedRehearsal == "" {
			s.Host.Say("its earlier rehearsal will be erased")
		}
		s.Host.EndedRehearsal = s.Joined.ClusterID
		e.ended = append(e.ended, new(*s))
		s.Joined, s.Settings, s.Config, s.Running = machine.Membership{}, layout.Settings{}, "", ""
	}
	for _, s := range e.Services(func(s *machine.Service) bool { return s.Host.EndedRehearsal != "" }) {
		s.Renewed = true // the rehearsal still has its ports
	}
	return nil
}

// erase makes a service blank last, so that a repeated run finds what an interrupt has left.
func (e *earlierRehearsals) erase(ctx context.Context) error {
	return machine.Each(machine.HostsOf(e.ended), func(h *machine.Host) error {
		for _, s := range slices.DeleteFunc(slices.Clone(e.ended), func(s *machine.Service) bool { return s.Host != h }) {
			if err := s.Stop(ctx); err != nil {
				return err
			}
			if s.Role == layout.Agent {
				for _, dir := range []string{transfer.VolumeDirOn(s), s.DataDir() + "/" + drbdhost.Dir} {
					if err := eraseRehearsedVolumes(ctx, s, dir); err != nil {
						return err
					}
				}
			}
			if err := s.SetAside(ctx, false); err != nil {
				return err
			}
		}
		h.EndedRehearsal = ""
		return nil
	})
}

// eraseRehearsedVolumes erases only what a rehearsal has provably filled from a backup. It hides the rest under other
// names in the same directory, which may be a mount point.
func eraseRehearsedVolumes(ctx context.Context, s *machine.Service, dir string) error {
	h := s.Host
	directories, err := directoriesIn(ctx, s, dir)
	if err != nil {
		return err
	}
	for _, d := range directories {
		path := dir + "/" + d.Volume
		switch {
		case d.Erased:
		case d.Origin.Rehearsal:
			err = machine.Do(ctx, h, remote.Remove, path)
		default:
			hidden := dir + "/." + s.Joined.ClusterID + "-" + d.Volume
			h.Say("the rehearsal's volume %s is now in %s", d.Volume, hidden)
			err = machine.Do(ctx, h, remote.Switch, remote.Rename{From: path, To: hidden})
		}
		if err != nil {
			return err
		}
		for _, evidence := range []string{volumemove.MarkPrefix + d.Volume, volumemove.LabelDir + "/" + d.Volume} {
			if err := machine.Do(ctx, h, remote.Remove, dir+"/"+evidence); err != nil {
				return err
			}
		}
	}
	return nil
}
