package deploy

import (
	"context"
	"strings"

	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/remote"
)

// stop ends a service for good. An agent's pods end too.
func (s *service) stop(ctx context.Context) error {
	h := s.host
	if h.bin == "" { // it has no units
		return nil
	}
	if s.running != "" {
		h.say("stopping %s %s", s.role, s.name())
	}
	if _, err := s.systemctl(ctx, "--quiet", "disable", "--now"); err != nil {
		return err
	}
	if s.running = ""; s.role == layout.Server {
		return nil
	}
	config, err := query(ctx, h, remote.Stat, s.role.Config())
	if config.Exists {
		_, err = h.output(ctx, h.bin+"/shepherd", "cleanup", "--config", s.role.Config())
	}
	return err
}

// identityFiles make a data directory that of a server or an agent. The one that says so is last,
// so a machine counts as joined until all are moved. Volumes, images and backups are not among them.
var identityFiles = map[layout.Role]string{
	layout.Server: "raft.db snapshots data.keys pki token admin.kubeconfig repairs.json used-at.json last-backup backup-target.json new-cluster notifications " + restoreMarker + " server.json",
	layout.Agent:  "agent",
}

// setAside makes a stopped service blank, and deletes nothing. Its configuration is copied too,
// and stays in force only with keepConfig.
func (s *service) setAside(ctx context.Context, keepConfig bool) error {
	aside := remote.Aside{Role: s.role, DataDir: s.dataDir(), Names: strings.Fields(identityFiles[s.role]), KeepConfig: keepConfig}
	if err := do(ctx, s.host, remote.SetAside, aside); err != nil {
		return err
	}
	s.joined, s.damaged = membership{}, nil
	if !keepConfig {
		s.settings = layout.Settings{}
	}
	return nil
}

// dataDir is where the service has its data, or will have it.
func (s *service) dataDir() string {
	if len(s.settings) > 0 && s.hasData() {
		return s.settings.DataDir()
	}
	return merged(s.settings, s.kept, s.host.wanted[s.role]).DataDir()
}

func (s *service) hasData() bool { return s.member() || s.damaged != nil }

// restoreMarker, in the first server's data directory, names the backup until the restore is complete.
// Its second line has the decisions.
const restoreMarker = "restore-in-progress"

// existed also holds for a service that has only its configuration left, as after an interrupted restore.
func (s *service) existed() bool { return s.hasData() || len(s.settings) > 0 }
