package backup

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"path"

	"github.com/shepherd-project/shepherd/api/volume/volumebackup"
	"github.com/shepherd-project/shepherd/cluster/backup/internal/images"
	"github.com/shepherd-project/shepherd/cluster/backup/internal/restic"
	"github.com/shepherd-project/shepherd/cluster/backup/internal/vault"
)

// VolumeReader reads volume backups: from S3 if that is set, or else through a server.
type VolumeReader struct {
	S3 *S3
	// Get sends an administrator's GET to a server, and passes the response to read.
	Get func(ctx context.Context, path string, read func(io.Reader) error) error
}

// Catalog returns the backups, the newest first. Those in S3 may be of several clusters.
func (v VolumeReader) Catalog(ctx context.Context) (backups []volumebackup.Backup, err error) {
	if v.S3 != nil {
		return v.S3.VolumeBackups(ctx)
	}
	err = v.Get(ctx, volumebackup.PathCatalog, func(r io.Reader) error { return json.NewDecoder(r).Decode(&backups) })
	return backups, err
}

// Verify opens a backup with the passphrase, reads all that a restore would, and checks its hashes.
// It returns the number of files, and needs no restic. progress gets the bytes that were read, and their total.
func (v VolumeReader) Verify(ctx context.Context, b volumebackup.Backup, p Passphrase, progress func(done, total int64)) (int, error) {
	files, err := v.files(b.Repository)
	if err != nil {
		return 0, err
	}
	key, err := restic.FindKey(ctx, files, append([]string{string(p.Secret)}, p.earlier...))
	if err != nil {
		return 0, err
	}
	return restic.Verify(ctx, files, key, b.Snapshot, progress)
}

// VerifyImages is Verify for all imported images that a cluster has saved with these passphrases. It returns their number.
func (v VolumeReader) VerifyImages(ctx context.Context, cluster string, p Passphrase, progress func(done, total int64)) (count int, _ error) {
	paths, err := images.Paths(cluster, func(path string) (bool, error) {
		keys, errKeys := v.ids(ctx, path, restic.Keys)
		snapshots, errSnapshots := v.ids(ctx, path, restic.Snapshots)
		return len(keys)+len(snapshots) > 0, errors.Join(errKeys, errSnapshots)
	})
	if err != nil {
		return 0, err
	}
	var locked []error
	for _, path := range paths {
		verified, err := v.verifyAll(ctx, path, p, progress)
		if errors.Is(err, restic.ErrPassphrase) { // it belongs to earlier or later backups
			locked = append(locked, err)
		} else if err != nil {
			return 0, fmt.Errorf("%s: %w", path, err)
		}
		count += verified
	}
	if len(locked) > 0 && len(locked) == len(paths) {
		return 0, locked[0]
	}
	return count, nil
}

func (v VolumeReader) verifyAll(ctx context.Context, repository string, p Passphrase, progress func(done, total int64)) (int, error) {
	snapshots, err := v.ids(ctx, repository, restic.Snapshots)
	if err != nil {
		return 0, err
	}
	for _, id := range snapshots {
		if _, err := v.Verify(ctx, volumebackup.Backup{Repository: repository, Snapshot: id}, p, progress); err != nil {
			return 0, err
		}
	}
	return len(snapshots), nil
}

func (v VolumeReader) ids(ctx context.Context, repository, kind string) ([]string, error) {
	files, err := v.files(repository)
	if err != nil {
		return nil, err
	}
	return files.IDs(ctx, kind)
}

func (v VolumeReader) files(repository string) (restic.Files, error) {
	if v.S3 == nil {
		return serverFiles{v, volumebackup.PathRead + repository}, nil
	}
	store, err := v.S3.vaultStore()
	return &vault.Repository{Store: store, Path: repository}, err
}

// serverFiles reads a repository through a server.
type serverFiles struct {
	VolumeReader
	path string
}

func (f serverFiles) IDs(ctx context.Context, kind string) (ids []string, err error) {
	var listed []vault.ListedFile
	err = f.Get(ctx, f.path+"/"+kind+"/", func(r io.Reader) error { return json.NewDecoder(r).Decode(&listed) })
	for _, file := range listed {
		ids = append(ids, file.Name)
	}
	return ids, err
}

func (f serverFiles) Read(ctx context.Context, kind, id string) (content []byte, err error) {
	err = f.Get(ctx, path.Join(f.path, kind, id), func(r io.Reader) (err error) {
		content, err = io.ReadAll(io.LimitReader(r, restic.MaxFile))
		return err
	})
	return content, err
}
