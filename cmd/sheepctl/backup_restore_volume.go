package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	coreclient "k8s.io/client-go/kubernetes/typed/core/v1"

	"github.com/shepherd-project/shepherd/api/handover"
	"github.com/shepherd-project/shepherd/api/volumebackup"
	"github.com/shepherd-project/shepherd/cluster/backup"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/claimdata"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/nsrestore"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/volumes"
)

// restoreAttempts is how many failures `backup restore-volume` waits for. The servers go on afterwards.
const restoreAttempts = 2

func newBackupRestoreVolume(c *clients, streams genericiooptions.IOStreams) *cobra.Command {
	var req volumebackup.RestoreRequest
	var at, uid string
	cmd := &cobra.Command{
		Use:   "restore-volume [NAMESPACE/]CLAIM",
		Short: "Restore the data of one claim into a new volume",
		Long: "Restore a backup of a claim into a new volume, and wait for that. No existing data is changed.\n" +
			"If CLAIM was deleted, it is created again. If only its directory is missing, that is filled.\n" +
			"Otherwise --into names a new claim in its namespace, or --replace gives\n" +
			"the new volume to CLAIM and retains its old one. No pod can use the claim before all its data is there.\n" +
			"An interrupted command does not stop the restore: repeat it to wait again.",
		Example: "  sheepctl backup restore-volume shop/data --into data-yesterday --at 2026-05-01T06:00:00Z\n  sheepctl backup restore-volume shop/data --replace",
		Args:    exactly(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			for _, name := range []string{"at", "into", "node", "uid"} {
				if flag := cmd.Flags().Lookup(name); flag.Changed && flag.Value.String() == "" {
					return fmt.Errorf("--%s is empty: give a value, or leave it out", name)
				}
			}
			all, err := backup.VolumeReader{Get: c.getVolumePath}.Catalog(cmd.Context())
			if err != nil {
				return err
			}
			backups, err := c.backupsOfClaim(all, args[0])
			if err != nil {
				return err
			}
			req.Namespace, req.Claim = backups[0].Namespace, backups[0].Claim
			chosen, err := chooseVolumeBackup(all, backups, uid, at)
			if err != nil {
				return fmt.Errorf("%w\nSee `sheepctl backup volumes %s/%s`", err, req.Namespace, req.Claim)
			}
			if err := checkShrinkage(backups, chosen); err != nil {
				if at == "" && cmp.Or(req.Into, req.Claim) == req.Claim { // the application would start on it
					return fmt.Errorf("%w, and for the newest --at %.8s", err, chosen.Snapshot)
				}
				fmt.Fprintln(streams.ErrOut, "Warning:", err)
			}
			if at == "" && !req.Replace && cmp.Or(req.Into, req.Claim) == req.Claim {
				c.warnOfRetained(cmd.Context(), streams.ErrOut, chosen)
			}
			req.Snapshot = chosen.Snapshot
			req.Chosen = at != "" || req.Replace
			return c.restoreVolume(cmd.Context(), streams, req, chosen.Dump)
		},
	}
	f := cmd.Flags()
	f.StringVar(&at, "at", "", "Snapshot ID, or a time such as 2026-05-01T06:00:00Z for the last backup up to then (default: the newest)")
	f.StringVar(&uid, "uid", "", "UID of the claim, or its beginning, if several claims have had the name")
	f.StringVar(&req.Into, "into", "", "Claim that gets the new volume, in the same namespace (default: CLAIM)")
	f.BoolVar(&req.Replace, "replace", false, "Give the new volume to a claim that exists, and retain its old volume; stop its pods first")
	f.StringVar(&req.Node, "node", "", "Node for the new volume (default: the claim's node if that is ready, else another)")
	return cmd
}

// chooseVolumeBackup takes the whole catalog, and the backups under one name. It does not guess between
// the claims that have had that name: the newest is often the empty successor of the one that is wanted.
func chooseVolumeBackup(all, named []volumebackup.Backup, uid, at string) (chosen volumebackup.Backup, err error) {
	namespace, name := named[0].Namespace, named[0].Claim
	other := func(b volumebackup.Backup) bool {
		return b.Namespace == namespace && b.Claim == name && !strings.HasPrefix(b.Owner(), uid)
	}
	matching := slices.DeleteFunc(slices.Clone(named), other)
	switch owners := len(volumebackup.ByOwner(matching, namespace, name)); {
	case owners == 0:
		return chosen, fmt.Errorf("no claim %s/%s with the UID %q has a backup. These have:%s",
			namespace, name, uid, listOwners(named))
	case at != "":
		snapshot, err := snapshotAt(matching, at)
		if err != nil {
			return chosen, err
		}
		return matching[slices.IndexFunc(matching, func(b volumebackup.Backup) bool { return b.Snapshot == snapshot })], nil
	case owners > 1:
		return chosen, fmt.Errorf("%d claims have had the name %s/%s. Choose one, or a backup with --at:%s",
			owners, namespace, name, listOwners(matching))
	}
	return volumebackup.Newest(slices.DeleteFunc(slices.Clone(all), other))[namespace+"/"+name], nil
}

// listOwners has a line for each claim among the backups under one name.
func listOwners(named []volumebackup.Backup) (lines string) {
	for _, own := range volumebackup.ByOwner(named, named[0].Namespace, named[0].Claim) {
		lines += fmt.Sprintf("\n  --uid %s  %d backup(s), the newest of %s (%s)",
			own[0].Owner(), len(own), own[0].Time.Format(time.RFC3339), humanize.IBytes(uint64(own[0].Bytes)))
		if own[0].ClaimUID == "" {
			lines += "; its UID is not recorded, so it may be the same claim as another"
		}
	}
	return lines
}

// checkShrinkage fails if a backup has almost nothing of what its claim had before.
func checkShrinkage(named []volumebackup.Backup, chosen volumebackup.Backup) error {
	own := slices.DeleteFunc(slices.Clone(named), func(b volumebackup.Backup) bool {
		return b.Owner() != chosen.Owner() || b.Revision > chosen.Revision
	})
	fuller := volumebackup.Fuller(own, "")
	if len(fuller) == 0 {
		return nil
	}
	return fmt.Errorf("the backup has only %s, but that of %s has %s. For that one, give --at %.8s",
		humanize.IBytes(uint64(chosen.Bytes)), fuller[0].Time.Format(time.RFC3339),
		humanize.IBytes(uint64(fuller[0].Bytes)), fuller[0].Snapshot)
}

// snapshotAt takes backups with the newest first.
func snapshotAt(backups []volumebackup.Backup, at string) (string, error) {
	if limit, err := time.Parse(time.RFC3339, at); err == nil {
		i := slices.IndexFunc(backups, func(b volumebackup.Backup) bool { return !b.Time.After(limit) })
		if i < 0 {
			return "", fmt.Errorf("no backup is as old as %s", at)
		}
		return backups[i].Snapshot, nil
	}
	matches := slices.DeleteFunc(slices.Clone(backups), func(b volumebackup.Backup) bool { return len(at) < 8 || !strings.HasPrefix(b.Snapshot, at) })
	if len(matches) != 1 {
		return "", fmt.Errorf("--at %q is neither a time such as %s, nor the ID of one snapshot", at, backups[0].Time.Format(time.RFC3339))
	}
	return matches[0].Snapshot, nil
}

func (c *clients) restoreVolume(ctx context.Context, streams genericiooptions.IOStreams, req volumebackup.RestoreRequest, dump bool) error {
	config, err := c.flags.ToRESTConfig()
	if err != nil {
		return err
	}
	core, err := coreclient.NewForConfig(config)
	if err != nil {
		return err
	}
	if req.Node != "" {
		if _, err := core.Nodes().Get(ctx, req.Node, metav1.GetOptions{}); err != nil {
			return fmt.Errorf("--node: %w", err)
		}
	}
	req.Into = cmp.Or(req.Into, req.Claim)
	if req.Replace {
		if err := volumes.CheckUnused(ctx, core, req.Namespace, req.Into); err != nil {
			return fmt.Errorf("%w; --into restores beside it", err)
		}
	}
	// The pods that wait would take a directory with a dump for an empty one.
	if !req.Replace && req.Node == "" && req.Into == req.Claim && !dump {
		if req.InPlace, err = lacksItsDirectory(ctx, core, req.Namespace, req.Into); err != nil {
			return err
		}
	}
	if req.Into == req.Claim {
		c.warnOfMember(ctx, streams.ErrOut, req)
	}
	var r volumebackup.Restore
	if err := c.call(ctx, http.MethodPost, volumebackup.PathRestore, req, &r); err != nil {
		return err
	}
	if r.Manifest != nil {
		if err := createClaim(ctx, core, r); err != nil {
			return err
		}
	}
	fmt.Fprintf(streams.ErrOut, "restoring the backup of %s (%s) into volume %s on node %s\n", r.Backup.Time.Format(time.RFC3339), humanize.IBytes(uint64(r.Backup.Bytes)), r.Volume, r.Node)
	if r.Retained != "" {
		fmt.Fprintf(streams.ErrOut, "The claim's old data stays in volume %s. To free its space, run: sheepctl patch pv %[1]s -p '{\"spec\":{\"persistentVolumeReclaimPolicy\":\"Delete\"}}'\n", r.Retained)
	}
	if err := c.awaitRestore(ctx, streams, core, r, req.InPlace); err != nil {
		return err
	}
	if r.Backup.Dump {
		fmt.Fprintln(streams.ErrOut, "Note: the volume holds only the file dump, the output of the pod's backup command: load it into the application.")
	}
	_, err = fmt.Fprintf(streams.Out, "Claim %s/%s has the data of %s/%s from %s.\n", req.Namespace, r.Into, req.Namespace, req.Claim, r.Backup.Time.Format(time.RFC3339))
	return err
}

// warnOfRetained names the volumes that have newer data than a backup.
func (c *clients) warnOfRetained(ctx context.Context, w io.Writer, b volumebackup.Backup) {
	var list corev1.PersistentVolumeList
	if err := c.call(ctx, http.MethodGet, "/api/v1/persistentvolumes", nil, &list); err != nil {
		fmt.Fprintln(w, "Warning: cannot tell whether a retained volume has newer data:", err)
	}
	for _, name := range claimdata.RetainedSince(b, list.Items) {
		fmt.Fprintf(w, "Warning: the retained volume %s may have newer data than the backup, and keeps it.\n", name)
	}
}

// warnOfMember says what it means to restore one member of a set beside others that run.
func (c *clients) warnOfMember(ctx context.Context, w io.Writer, req volumebackup.RestoreRequest) {
	sets, err := volumes.ListSets(req.Namespace, func(path string, into any) error {
		return c.call(ctx, http.MethodGet, path, nil, into)
	})
	if err != nil {
		fmt.Fprintln(w, "Warning: cannot tell whether the claim is that of a member of a database:", err)
	}
	if warning := volumes.LiveMembersWarning(sets, req.Namespace, req.Claim); warning != "" {
		fmt.Fprintln(w, "Warning:", warning)
	}
}

// lacksItsDirectory reports whether a claim's volume can be filled where it is, with nothing overwritten.
func lacksItsDirectory(ctx context.Context, core coreclient.CoreV1Interface, namespace, name string) (bool, error) {
	claim, err := core.PersistentVolumeClaims(namespace).Get(ctx, name, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return false, nil
	}
	if err != nil || claim.Status.Phase != corev1.ClaimBound {
		return false, err
	}
	volume, err := core.PersistentVolumes().Get(ctx, claim.Spec.VolumeName, metav1.GetOptions{})
	return err == nil && handover.VolumeStateOf(volume.Annotations) == handover.VolumeMissing, err
}

// createClaim goes through the API, so that quotas and admission apply. If they refuse, it cancels the restore.
func createClaim(ctx context.Context, core coreclient.CoreV1Interface, r volumebackup.Restore) error {
	var claim corev1.PersistentVolumeClaim
	err := json.Unmarshal(r.Manifest, &claim)
	if err == nil {
		_, err = core.PersistentVolumeClaims(claim.Namespace).Create(ctx, &claim, metav1.CreateOptions{})
	}
	if err != nil {
		return fmt.Errorf("nothing was restored: %w", errors.Join(err, core.PersistentVolumes().Delete(ctx, r.Volume, metav1.DeleteOptions{})))
	}
	patch, err := nsrestore.ManagersPatch(claim.ManagedFields)
	if err == nil {
		_, err = core.PersistentVolumeClaims(claim.Namespace).Patch(ctx, claim.Name, types.MergePatchType, patch, metav1.PatchOptions{})
	}
	if err != nil {
		return fmt.Errorf("the restore goes on, but a server-side apply of the claim may need --force-conflicts: %w", err)
	}
	return nil
}

func (c *clients) awaitRestore(ctx context.Context, streams genericiooptions.IOStreams, core coreclient.CoreV1Interface, begun volumebackup.Restore, inPlace bool) error {
	var stuck, filled time.Time
	_, err := c.pollVolumes(ctx, streams.ErrOut, func(status volumebackup.Status) (string, error) {
		i := slices.IndexFunc(status.Restores, func(r volumebackup.Restore) bool { return r.Volume == begun.Volume })
		if i < 0 {
			return "", fmt.Errorf("the restore was canceled: volume %s was deleted, or another restore has replaced it", begun.Volume)
		}
		r := status.Restores[i]
		if r.Error == "" || r.Progress.Step != "" || stuck.IsZero() {
			stuck = time.Now()
		}
		switch {
		case r.Failures >= begun.Failures+restoreAttempts, time.Since(stuck) > 2*time.Minute:
			err := fmt.Errorf("the restore fails: %s\nIt is retried, and `sheepctl backup volumes` shows its state", r.Error)
			if !inPlace { // the claim's own volume must stay
				err = fmt.Errorf("%w. To cancel it, run `sheepctl delete pv %s`", err, r.Volume)
			}
			return "", err
		case r.Error != "" && r.Progress.Step == "":
			return "waiting: " + r.Error, nil
		case !r.Done:
			filled = time.Now()
			return "restoring" + describeProgress(r.Progress), nil
		}
		filled = cmp.Or(filled, time.Now())
		claim, err := core.PersistentVolumeClaims(r.Backup.Namespace).Get(ctx, r.Into, metav1.GetOptions{})
		switch {
		case err == nil && claim.Status.Phase == corev1.ClaimBound && claim.Spec.VolumeName == r.Volume:
			return "", nil
		case time.Since(filled) > time.Minute:
			return "", errors.Join(fmt.Errorf("volume %s has the data, but the claim is not bound to it: see `sheepctl describe pvc -n %s %s`", r.Volume, r.Backup.Namespace, r.Into), err)
		}
		return "waiting for the claim to be bound", nil
	})
	return err
}
