package server

import (
	"context"
	"errors"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/shepherd-project/shepherd/api/apiserver"
	"github.com/shepherd-project/shepherd/api/base/datadir"
	"github.com/shepherd-project/shepherd/api/base/input"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/internal/repairlog"
	"github.com/shepherd-project/shepherd/cluster/storage"
)

const (
	// lastBackupFile, in the data directory, says when this server last sent a whole backup.
	lastBackupFile = "last-backup"
	// diskTimeout keeps a hanging disk or NFS mount from hiding the rest of a diagnosis.
	diskTimeout = 10 * time.Second
)

// serveDiagnosis measures this server for `sheepctl doctor`. It needs no leader.
func (srv *instance) serveDiagnosis(*http.Request) (wire.ServerDiagnosis, error) {
	return srv.describe(true), nil
}

// describe costs little unless it is thorough: then it times the disk, tries the inputs, and may read the program.
func (srv *instance) describe(thorough bool) (d wire.ServerDiagnosis) {
	d.Received = srv.cfg.Wall()
	examine, measure := srv.inputs.latest, freeSpace
	if thorough {
		d.Build, examine, measure = wire.Build(apiserver.Version.GitVersion), srv.inputs.examine, storage.Measure
	}
	if leaf := srv.home.Server.Leaf(); leaf != nil {
		d.Certificate = wire.Validity{NotBefore: leaf.NotBefore, NotAfter: leaf.NotAfter}
	}
	ca := srv.home.CA.Certificate()
	d.CA = wire.Validity{NotBefore: ca.NotBefore, NotAfter: ca.NotAfter}

	d.Reports = wire.ServerReports{Settings: srv.settingsInEffect(), Storage: srv.diagnoseStorage(), Agents: srv.diagnoseAgents()}
	inputs := make(chan []wire.InputDiagnosis, 1)
	go func() { inputs <- examine(context.Background()) }()
	disk, err := onDisk(srv.cfg.DataDir, measure)
	d.Disk = wire.DiskDiagnosis{MedianSync: disk.MedianSync, WorstSync: disk.WorstSync, FreeBytes: disk.FreeBytes}
	if err == nil {
		d.Reports.Repairs, err = onDisk(srv.cfg.DataDir, repairlog.Read)
	}
	if err != nil {
		d.Disk.Error = datadir.Display(err.Error())
	}

	var downloadErr, scheduleErr error
	d.Backup.Downloaded, downloadErr = onDisk(srv.cfg.DataDir, lastDownload)
	d.Reports.Inputs, d.Backup.Interval = append(<-inputs, srv.diagnoseClone()...), srv.cfg.Backups.Interval
	if i := slices.IndexFunc(d.Reports.Inputs, func(in wire.InputDiagnosis) bool { return in.Check == wire.InputBackup && in.Failed }); i >= 0 {
		scheduleErr = errors.New(d.Reports.Inputs[i].Message) // so that nobody takes the backups for missing
	} else if d.Backup.Interval > 0 {
		d.Backup.Mount = srv.backupDir.mountPoint()
		d.Backup.Scheduled, scheduleErr = onDisk(srv.cfg.Backups.Dir, srv.backups.LatestScheduled)
	}
	if err := errors.Join(downloadErr, scheduleErr); err != nil {
		d.Backup.Error = datadir.Display(err.Error())
	}
	d.Sent = srv.cfg.Wall()
	return d
}

func freeSpace(dir string) (m storage.Measurement, err error) {
	m.FreeBytes, err = storage.FreeBytes(dir)
	return m, err
}

// onDisk gives up on look after diskTimeout. File system calls cannot be canceled, so it
// goes on in the background then.
func onDisk[T any](dir string, look func(dir string) (T, error)) (T, error) {
	return input.Guarded(context.Background(), &input.Guard{Timeout: diskTimeout}, dir, func() (T, error) { return look(dir) })
}

func lastDownload(dir string) (time.Time, error) {
	text, err := os.ReadFile(filepath.Join(dir, lastBackupFile))
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return time.Time{}, nil
	case err != nil:
		return time.Time{}, err
	}
	return time.Parse(time.RFC3339, string(text))
}
