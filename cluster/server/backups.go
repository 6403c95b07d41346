package server

import (
	"context"
	"errors"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/shepherd-project/shepherd/api/apiserver"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/backup"
	"github.com/shepherd-project/shepherd/cluster/pki"
	"github.com/shepherd-project/shepherd/cluster/server/internal/optional"
	"github.com/shepherd-project/shepherd/cluster/storage"
	"github.com/shepherd-project/shepherd/fsm"
)

// newClusterFile, in the data directory, says that this server has bootstrapped a cluster that
// still lacks its backup schedule. Without it, a restart would take that cluster for an upgraded one.
const newClusterFile = "new-cluster"

// newBackups makes the parts for backups. They start once the API has.
func (srv *instance) newBackups(agents *apiserver.Streams) (err error) {
	srv.backups = &backup.Source{
		CA: srv.home.CA, Store: srv.store, Cluster: srv.node, Name: srv.home.Name(), Logger: srv.logger.Named("backup"),
	}
	if srv.cfg.Backups.Interval > 0 {
		if srv.backupKeeper, err = srv.newBackupKeeper(); err != nil {
			return err
		}
	}
	srv.backupService, err = backup.NewService(backup.ServiceConfig{
		Source: srv.backups, Node: srv.node, Disk: srv.dataDisk(), Flags: srv.backupKeeper, Registerer: srv.registry,
		KeyHolder: srv.hasAdminCertificate, DialAgent: agents.Dial, Decoder: srv.decoder,
		CheckDir: func(dir string) error {
			_, err := scheduleDir(srv.cfg.DataDir, dir).try(context.Background())
			return err
		},
	})
	return err
}

func (srv *instance) dataDisk() *backup.Disk {
	holds := func(dir string) (bool, error) {
		var data, other syscall.Stat_t
		err := errors.Join(syscall.Stat(srv.cfg.DataDir, &data), syscall.Stat(dir, &other))
		return data.Dev == other.Dev, err
	}
	return &backup.Disk{DataDir: srv.cfg.DataDir, Free: storage.FreeBytes, Size: diskSize, Holds: holds, MakeSpace: srv.cfg.MakeSpace}
}

func diskSize(dir string) (uint64, error) {
	var stat syscall.Statfs_t
	if err := syscall.Statfs(dir, &stat); err != nil {
		return 0, storage.Explain("measure the disk of", dir, err)
	}
	return stat.Blocks * uint64(stat.Bsize), nil
}

// newBackupKeeper is for the backup settings of this server.
func (srv *instance) newBackupKeeper() (*backup.Keeper, error) {
	dir := srv.watchInput(optional.Config{
		Check: wire.InputBackup, Subject: srv.cfg.Backups.Subject(), Effect: "this server makes no scheduled backups in --backup-dir", Try: srv.backupDir.try,
		Remedy: "restore --backup-dir and --backup-passphrase-file, which needs no restart, or correct these settings; meanwhile run `sheepctl backup save FILE`",
	})
	usable := func(ctx context.Context) error {
		if d := dir.Examine(ctx); d.Failed {
			return errors.New(d.Message)
		}
		return nil
	}
	return backup.NewKeeper(backup.KeeperConfig{
		Schedule: srv.cfg.Backups, Source: srv.backups, LeadershipChanged: srv.node.LeadershipChanged, Usable: usable, Repaired: dir.Repaired(),
		Disk: srv.dataDisk(), Logger: srv.logger.Named("backup"), Registerer: srv.registry, Propose: backup.ProposeOn(srv.node),
	})
}

// followBackupSchedule runs a loop for each target of the current schedule, until the server stops.
func (srv *instance) followBackupSchedule(<-chan struct{}) {
	defer srv.backupService.Stop()
	srv.followEvents(backup.Resource, srv.backupService.Sync, func(key fsm.Key) {
		if key.Resource == backup.Resource {
			srv.backupService.Sync()
		}
	})
}

// serveExport sends the state, and records the time. One that is only compared does not count as a saved backup.
// A transfer that breaks off does not return.
func (srv *instance) serveExport(w http.ResponseWriter, r *http.Request) error {
	if err := srv.backups.Send(w, r); err != nil {
		return err
	}
	if r.Method != http.MethodGet || r.URL.Query().Has(backup.QueryCompare) {
		return nil
	}
	if err := pki.WriteFile(filepath.Join(srv.cfg.DataDir, lastBackupFile), []byte(srv.cfg.Wall().UTC().Format(time.RFC3339))); err != nil {
		srv.logger.Warn("the backup was sent, but sheepctl doctor will not know of it", "error", err)
	}
	return nil
}

// markNewCluster is called before a cluster is bootstrapped.
func (srv *instance) markNewCluster() error {
	if !srv.cfg.DefaultBackups {
		return nil
	}
	return pki.WriteFile(filepath.Join(srv.cfg.DataDir, newClusterFile), nil)
}

// beginBackupSchedule gives a cluster that this server has bootstrapped the default schedule, once.
func (srv *instance) beginBackupSchedule(ctx context.Context) error {
	file := filepath.Join(srv.cfg.DataDir, newClusterFile)
	if _, err := os.Stat(file); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	if err := srv.backupService.Begin(ctx); err != nil {
		return err
	}
	if err := os.Remove(file); err != nil {
		srv.logger.Warn("a file that is no longer needed could not be removed", "error", err)
	}
	return nil
}
