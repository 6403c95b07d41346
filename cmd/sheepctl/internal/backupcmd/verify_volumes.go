package backupcmd

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/cli-runtime/pkg/genericiooptions"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/volume/volumebackup"
	"github.com/shepherd-project/shepherd/cluster/backup"
	"github.com/shepherd-project/shepherd/cmd/internal/screen"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/apiclient"
)

// volumeVerifier reads the volume backups that a restore of a cluster backup would use.
type volumeVerifier struct {
	streams    genericiooptions.IOStreams
	reader     backup.VolumeReader
	cluster    string
	passphrase backup.Passphrase
	// claims are those in the cluster backup.
	claims volumebackup.Status
	// objects are those claims, by their UID.
	objects map[types.UID]*corev1.PersistentVolumeClaim
	backups []volumebackup.Backup
}

func newVolumeVerifier(
	streams genericiooptions.IOStreams, f *Fetched, b *backup.Backup,
) (*volumeVerifier, error) {
	v := &volumeVerifier{streams: streams, cluster: b.Header.ClusterID, passphrase: f.Passphrase}
	objects, err := resource.List[*corev1.PersistentVolumeClaim](
		resource.NewDecoder(1<<20), b.Store.View(), "persistentvolumeclaims", "")
	if err != nil {
		return nil, err
	}
	v.objects = map[types.UID]*corev1.PersistentVolumeClaim{}
	for _, claim := range objects {
		v.objects[claim.UID] = claim
	}
	v.claims, err = b.VolumeStatus()
	return v, err
}

// open reads the catalog with the target and the key that a restore of the same source would use.
// notCompared says why the backup's cluster cannot be asked.
func (v *volumeVerifier) open(
	ctx context.Context, c *apiclient.Client, f *Fetched, b *backup.Backup, notCompared error,
) (err error) {
	if err := f.setOrigin(ctx, b, v.streams.ErrOut); err != nil {
		return err
	}
	if v.reader, err = b.VolumeReader(); err != nil {
		return err
	}
	if v.reader.S3 != nil && (notCompared != nil || !readsLikeRestore(ctx, c, f)) {
		v.backups, _, err = b.VolumeBackups(ctx)
		if err != nil && f.S3 == nil {
			return fmt.Errorf("a restore would use the target and the key that are stored in the backup: %w", err)
		}
		return err
	}
	if notCompared != nil {
		return notCompared
	}
	v.reader = clusterVolumes(c)
	v.backups, err = v.reader.Catalog(ctx)
	return err
}

// readsLikeRestore reports whether the running cluster still has the target and the key that a restore
// would use. It is then asked, because this machine may not reach the bucket.
func readsLikeRestore(ctx context.Context, c *apiclient.Client, f *Fetched) bool {
	if f.S3 != nil {
		return false
	}
	report, err := fetchReport(ctx, c, false)
	return err == nil && report.Schedule.Revision <= f.header.Revision
}

// updateTrials takes the results of the nodes' trial restores from the running cluster. Those in the backup are
// of earlier backups of the volumes.
func (v *volumeVerifier) updateTrials(now volumebackup.Status) {
	for i, saved := range v.claims.Claims {
		if j := slices.IndexFunc(now.Claims, func(c volumebackup.Claim) bool { return c.UID == saved.UID }); j >= 0 {
			v.claims.Claims[i].RestoreError = now.Claims[j].RestoreError
		}
	}
}

// promised names the claims that are included.
func (v *volumeVerifier) promised() (names []string) {
	for _, c := range v.claims.Claims {
		if v.included(c) {
			names = append(names, c.Namespace+"/"+c.Name)
		}
	}
	return names
}

// included reports whether the schedule promises a backup of the claim.
func (v *volumeVerifier) included(c volumebackup.Claim) bool {
	return v.claims.Enabled && !c.OptedOut && !c.Unsupported
}

// verify goes on after a failure, and names each claim whose data a restore would lack.
func (v *volumeVerifier) verify(ctx context.Context) error {
	claims := map[string]volumebackup.Claim{}
	for _, c := range v.claims.Claims {
		claims[c.Namespace+"/"+c.Name] = c
	}
	var failed []string
	for _, name := range slices.Sorted(maps.Keys(claims)) {
		result, err := v.verifyClaim(ctx, claims[name])
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if err != nil {
			result, failed = "FAILED: "+err.Error(), append(failed, name)
		}
		screen.Printf(v.streams.Out, "Volume:    %s: %s\n", name, result)
	}
	if len(failed) > 0 {
		return fmt.Errorf("the data of claim %s cannot be restored from its newest backup: run `sheepctl backup now`, with --full if its data is damaged, and verify again", strings.Join(failed, ", "))
	}
	return nil
}

func (v *volumeVerifier) verifyClaim(ctx context.Context, c volumebackup.Claim) (string, error) {
	claim := v.objects[c.UID]
	b, saved := volumebackup.NewestOf(v.backups, claim)
	switch {
	case c.HoldsTarget:
		return "in no backup: it holds the target", nil
	case c.OptedOut:
		return "in no backup: it has opted out", nil
	case c.Unsupported:
		return "in no backup: it is not a local volume", nil
	case !v.included(c):
		return "in no backup: the schedule lacks --volumes", nil
	case !saved:
		return "", errors.New("it has no backup")
	}
	result, err := v.read(ctx, b)
	if err != nil {
		return "", err
	}
	if later := volumebackup.Unattributed(v.backups, claim); len(later) > 0 { // a restore offers both
		second, err := v.read(ctx, later[0])
		if err != nil {
			return "", err
		}
		result += "; " + second + ", but may be of a later claim of that name"
	}
	if c.RestoreError != "" {
		return "", fmt.Errorf("its data is intact, but the trial restore has failed, which you must correct first: %s", c.RestoreError)
	}
	own := volumebackup.OfClaim(v.backups, claim)
	if full := volumebackup.Fuller(own, claim.Annotations[volumebackup.AnnotationAcceptShrink]); len(full) > 0 {
		shrunk := volumebackup.Claim{Bytes: own[0].Bytes, LastFull: full[0]}
		return "", fmt.Errorf("%s; if this is intended, annotate the claim with %s=%s",
			shrunk.Shrinkage(), volumebackup.AnnotationAcceptShrink, full[0].Time.Format(time.RFC3339))
	}
	return result, nil
}

// read downloads and checks one backup.
func (v *volumeVerifier) read(ctx context.Context, b volumebackup.Backup) (string, error) {
	files, err := v.reader.Verify(ctx, b, v.passphrase, v.progress("claim "+b.Namespace+"/"+b.Claim))
	if err != nil {
		return "", fmt.Errorf("%s: %w", b.Repository, err)
	}
	return fmt.Sprintf("the backup of %s is intact (%s; files: %d)", b.Time.Format(time.RFC3339), humanize.IBytes(uint64(b.Bytes)), files), nil
}

func (v *volumeVerifier) verifyImages(ctx context.Context) error {
	count, err := v.reader.VerifyImages(ctx, v.cluster, v.passphrase, v.progress("an image"))
	if err != nil {
		return fmt.Errorf("the imported images were not verified: %w; if their repository is damaged, remove images/%s* from the target, and run `sheepctl backup now`", err, v.cluster)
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
