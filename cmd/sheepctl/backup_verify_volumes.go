package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	"k8s.io/cli-runtime/pkg/genericiooptions"

	"github.com/shepherd-project/shepherd/api/volumebackup"
	"github.com/shepherd-project/shepherd/cluster/backup"
)

// volumeVerifier reads the volume backups that a restore of a cluster backup would use.
type volumeVerifier struct {
	streams    genericiooptions.IOStreams
	reader     backup.VolumeReader
	cluster    string
	passphrase backup.Passphrase
	// claims are those in the cluster backup.
	claims volumebackup.Status
}

// volumeReader reads from where the cluster backup came, or else through its cluster. notCompared
// says why that cluster cannot be asked.
func (s *backupSource) volumeReader(c *clients, f *fetchedBackup, notCompared error) (backup.VolumeReader, error) {
	if !backup.IsS3(f.origin) || f.clusterKnows {
		return backup.VolumeReader{Get: c.getVolumePath}, notCompared
	}
	access, err := s.s3.access(strings.TrimSuffix(f.origin, "/"+path.Base(f.origin)))
	return backup.VolumeReader{S3: &access}, err
}

// included reports whether the schedule promises a backup of the claim.
func (v *volumeVerifier) included(c volumebackup.Claim) bool {
	return v.claims.Enabled && !c.OptedOut && !c.Unsupported
}

// verify goes on after a failure, and names each claim whose data a restore would lack.
func (v *volumeVerifier) verify(ctx context.Context) error {
	var newest map[string]volumebackup.Backup
	if slices.ContainsFunc(v.claims.Claims, v.included) {
		backups, err := v.reader.Catalog(ctx)
		if err != nil {
			return fmt.Errorf("the volumes were not verified: %w", err)
		}
		newest = volumebackup.Newest(slices.DeleteFunc(backups, func(b volumebackup.Backup) bool { return b.Cluster != v.cluster }))
	}
	claims := map[string]volumebackup.Claim{}
	for _, c := range v.claims.Claims {
		claims[c.Namespace+"/"+c.Name] = c
	}
	var failed []string
	for _, name := range slices.Sorted(maps.Keys(claims)) {
		result, err := v.verifyClaim(ctx, claims[name], newest[name])
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if err != nil {
			result, failed = "FAILED: "+err.Error(), append(failed, name)
		}
		fmt.Fprintf(v.streams.Out, "Volume:    %s: %s\n", name, result)
	}
	if len(failed) > 0 {
		return fmt.Errorf("the data of claim %s cannot be restored from its newest backup: run `sheepctl backup now`, with --full if its data is damaged, and verify again", strings.Join(failed, ", "))
	}
	return nil
}

func (v *volumeVerifier) verifyClaim(ctx context.Context, c volumebackup.Claim, b volumebackup.Backup) (string, error) {
	switch {
	case c.OptedOut:
		return "in no backup: it has opted out", nil
	case c.Unsupported:
		return "in no backup: it is not a local volume", nil
	case !v.included(c):
		return "in no backup: the schedule lacks --volumes", nil
	case b.Snapshot == "":
		return "", errors.New("it has no backup")
	}
	files, err := v.reader.Verify(ctx, b, v.passphrase, v.progress("claim "+c.Namespace+"/"+c.Name))
	if err != nil {
		return "", fmt.Errorf("%s: %w", b.Repository, err)
	}
	return fmt.Sprintf("the backup of %s is intact (%s; files: %d)", b.Time.Format(time.RFC3339), humanize.IBytes(uint64(b.Bytes)), files), nil
}

func (v *volumeVerifier) verifyImages(ctx context.Context) error {
	count, err := v.reader.VerifyImages(ctx, v.cluster, v.passphrase, v.progress("an image"))
	if err != nil {
		return fmt.Errorf("the imported images were not verified: %w; if their repository is damaged, remove images/%s from the target, and run `sheepctl backup now`", err, v.cluster)
	}
	_, err = fmt.Fprintf(v.streams.Out, "Images:    %d imported, and intact\n", count)
	return err
}

func (v *volumeVerifier) progress(what string) func(done, total int64) {
	said := time.Now()
	return func(done, total int64) {
		if time.Since(said) >= progressEvery {
			said = time.Now()
			fmt.Fprintf(v.streams.ErrOut, "reading %s: %s of %s\n", what, humanize.IBytes(uint64(done)), humanize.IBytes(uint64(total)))
		}
	}
}
