package machine

import (
	"context"
	"strings"

	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/remote"
)

// Stop ends a service for good. An agent's pods end too.
func (s *Service) Stop(ctx context.Context) error {
	h := s.Host
	if h.Bin == "" { // it has no units
		return nil
	}
	if s.Running != "" {
		h.Say("stopping %s %s", s.Role, s.Name())
	}
	if _, err := s.Systemctl(ctx, "--quiet", "disable", "--now"); err != nil {
		return err
	}
	if s.Running = ""; s.Role == layout.Server {
		return nil
	}
	config, err := Query(ctx, h, remote.Stat, s.Role.Config())
	if config.Exists {
		_, err = h.Output(ctx, h.Bin+"/shepherd", "cleanup", "--config", s.Role.Config())
	}
	return err
}

// identityFiles make a data directory that of a server or an agent. The one that says so is last,
// so a machine counts as joined until all are moved. Volumes, images and backups are not among them.
var identityFiles = map[layout.Role]string{
	layout.Server: "raft.db raft.journal snapshots data.keys pki token admin.kubeconfig repairs.json used-at.json " +
		"last-backup backup-target.json new-cluster notifications " + RestoreMarker + " server.json",
	layout.Agent: "agent",
}

// IdentityFiles returns the names in the data directory that SetAside moves.
func (s *Service) IdentityFiles() []string { return strings.Fields(identityFiles[s.Role]) }

// SetAside makes a stopped service blank, and deletes nothing. Its configuration is copied too,
// and stays in force only with keepConfig.
func (s *Service) SetAside(ctx context.Context, keepConfig bool) error {
	aside := remote.Aside{Role: s.Role, DataDir: s.DataDir(), Names: s.IdentityFiles(), KeepConfig: keepConfig}
	if err := Do(ctx, s.Host, remote.SetAside, aside); err != nil {
		return err
	}
	s.Joined, s.Damaged = Membership{}, nil
	if !keepConfig {
		s.Settings = layout.Settings{}
	}
	return nil
}

// DataDir is where the service has its data, or will have it.
func (s *Service) DataDir() string {
	if len(s.Settings) > 0 && s.HasData() {
		return s.Settings.DataDir()
	}
	return Merged(s.Settings, s.Kept, s.Host.Wanted[s.Role]).DataDir()
}

func (s *Service) HasData() bool { return s.Member() || s.Damaged != nil }

// RestoreMarker, in the first server's data directory, names the backup until the restore is complete.
// Its second line has the decisions.
const RestoreMarker = "restore-in-progress"

// Existed also holds for a service that has only its configuration left, as after an interrupted restore.
func (s *Service) Existed() bool { return s.HasData() || len(s.Settings) > 0 }
