package backup

import (
	"context"
	"errors"
	"strings"

	"github.com/shepherd-project/shepherd/api/volume/volumebackup"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/backup/internal/restic"
	"github.com/shepherd-project/shepherd/cluster/backup/internal/vault"
	"github.com/shepherd-project/shepherd/cluster/backup/internal/volumes"
	"github.com/shepherd-project/shepherd/fsm"
)

func (s *Service) newVolumes() *volumes.Service {
	source := s.cfg.Source
	return volumes.New(volumes.Config{
		ClusterID: source.CA.ClusterID(), Name: source.Name, Store: source.Store, Decoder: s.cfg.Decoder, Node: s.cfg.Node,
		Schedule: s.volumeSchedule, Runner: s.runner, Logger: source.Logger,
	})
}

// RunVolumes schedules the backups and restores of volumes while this server leads, until stopCh is closed.
func (s *Service) RunVolumes(stopCh <-chan struct{}) {
	if err := restic.RemoveLeftCaches(); err != nil {
		s.cfg.Source.Logger.Warn("cannot remove a cache that an earlier run of restic has left", "error", err)
	}
	s.volumes.Run(stopCh)
}

// VolumeStatus describes the backups of all claims, as far as this server knows. It does no I/O.
func (s *Service) VolumeStatus() (volumebackup.Status, error) { return s.volumes.Status() }

// Handles reports whether a request is for HandleForwarded.
func (s *Service) Handles(req *wire.Request) bool {
	switch req.Path {
	case PathSchedule, pathPeriods, PathPassphraseSaved:
		return true
	}
	return volumes.Handles(req.Path)
}

// volumeSchedule is asked for each relayed request, so it keeps the S3 client of a revision.
func (s *Service) volumeSchedule(view *fsm.View) (volumes.Schedule, error) {
	cached, o := s.cachedSchedule.Load(), view.Get(policyKey)
	if cached != nil && o != nil && o.Modified == cached.Revision {
		return *cached, nil
	}
	p, err := readPolicy(view)
	if err != nil {
		return volumes.Schedule{}, err
	}
	schedule := p.forVolumes()
	if schedule.Store, err = s.vaultStore(p); err != nil {
		return schedule, err
	}
	s.cachedSchedule.Store(&schedule)
	return schedule, nil
}

// forVolumes leaves out the store.
func (p *policy) forVolumes() volumes.Schedule {
	schedule := volumes.Schedule{
		Enabled: p.Volumes && p.Interval > 0, Interval: p.Interval, Keep: p.keep, Revision: p.revision, Changed: p.Changed,
		Target: p.Dir, Generation: p.Generation, Passphrases: append([]string{p.Passphrase}, p.Earlier...),
	}
	if p.S3 != nil {
		schedule.Target = p.S3.URL + " at " + p.S3.Endpoint
		schedule.BucketURL = p.S3.bucketURL()
	}
	return schedule
}

func (s S3) bucketURL() string {
	bucket, _, _ := strings.Cut(strings.TrimPrefix(s.URL, "s3://"), "/")
	endpoint := strings.TrimRight(s.Endpoint, "/")
	if !strings.Contains(endpoint, "://") {
		endpoint = "https://" + endpoint
	}
	return endpoint + "/" + bucket
}

// vaultStore returns the schedule's target, or nil if it has none.
func (s *Service) vaultStore(p *policy) (vault.Store, error) {
	switch {
	case p.S3 != nil:
		return p.S3.vaultStore()
	case p.Dir == "":
		return nil, nil
	}
	return vault.Dir{Path: p.Dir, Admit: func(ctx context.Context, size int64) error {
		if err := s.checkDir(ctx, p.Dir); err != nil {
			return err
		}
		return s.cfg.Disk.admit(p.Dir, size)
	}}, nil
}

func (s S3) vaultStore() (vault.Store, error) {
	t, err := s.target()
	if err != nil {
		return nil, err
	}
	return t.Bucket, nil
}

// VolumeBackups returns the volume backups of all clusters below the prefix, the newest first. It needs no cluster.
func (s S3) VolumeBackups(ctx context.Context) ([]volumebackup.Backup, error) {
	store, err := s.vaultStore()
	if err != nil {
		return nil, err
	}
	return vault.Catalog(ctx, store)
}

// VolumeStatus describes the claims in the backup, as of its time.
func (b *Backup) VolumeStatus() (volumebackup.Status, error) {
	p, err := readPolicy(b.Store.View())
	if err != nil {
		return volumebackup.Status{}, err
	}
	return volumes.StatusOf(b.Store.View(), p.forVolumes())
}

// IdentifyVolumeBackups sets the ClaimUID of the backups that lack one, as far as this backup proves it. The
// running cluster cannot do that for a claim that it has deleted.
func (b *Backup) IdentifyVolumeBackups(backups []volumebackup.Backup) error {
	return volumes.Identify(b.Store.View(), backups)
}

// VolumeBackups reads the catalog in the S3 target of the backup's own schedule, with that schedule's
// keys, unless SetOrigin has replaced them. enabled says whether the schedule includes volumes.
func (b *Backup) VolumeBackups(ctx context.Context) (backups []volumebackup.Backup, enabled bool, err error) {
	p, err := b.policy(b.Header.Created)
	switch {
	case err != nil, p.S3 == nil && !p.Volumes:
		return nil, false, err
	case p.S3 == nil:
		return nil, true, errors.New("the volume backups are in the directory " + p.Dir + ", which only the servers can read")
	}
	store, err := p.S3.vaultStore()
	if err == nil {
		backups, err = volumes.Catalog(ctx, b.Store.View(), store, volumes.OwnerOfBackups(b.Store.View(), b.Header.ClusterID))
	}
	return backups, p.Volumes, err
}
