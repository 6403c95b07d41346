package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/util/wait"

	"github.com/shepherd-project/shepherd/api/base/atomicfile"
	"github.com/shepherd-project/shepherd/cluster/backup"
	"github.com/shepherd-project/shepherd/cluster/join"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/apiclient"
)

// firstUploadWait limits the wait for the target's first backup with the new passphrase.
const firstUploadWait = time.Minute

func (r *caRotation) readBackups(ctx context.Context) (report backup.Report, err error) {
	err = apiclient.StreamFrom(ctx, r.config(), backup.PathReport+"?summary=true", func(body io.Reader) error {
		return json.NewDecoder(body).Decode(&report)
	})
	return report, err
}

// preparePassphrase reads or creates the file with the next passphrase. It comes last, so that a refusal leaves no file.
func (r *caRotation) preparePassphrase(ctx context.Context, phase join.CAPhase) error {
	backups, err := r.readBackups(ctx)
	if err != nil {
		return fmt.Errorf("read the backup schedule: %w", err)
	}
	schedule := backups.Schedule
	if r.passphraseFile == "" && schedule.Target != "" && phase != join.CADone {
		return errors.New("a replacement of the CA is in progress: to continue it, give the --new-passphrase-file of its first run")
	}
	if r.passphraseFile == "" && schedule.Target != "" {
		return fmt.Errorf("the backups in %s will have the new CA key, and a server's disk has their passphrase: "+
			"give --new-passphrase-file FILE. If that file does not exist, it is created with a random passphrase", schedule.Target)
	}
	if r.passphraseFile != "" {
		if err := r.choosePassphrase(ctx, phase); err != nil {
			return fmt.Errorf("--new-passphrase-file %s: %w", r.passphraseFile, err)
		}
	}
	if schedule.Target != "" {
		r.say("until step 4 has changed their passphrase, the cluster's backups stay on the servers")
	}
	if schedule.Volumes {
		r.say("all volumes and imported images are then uploaded again in full, to %s", schedule.Target)
	}
	for _, t := range backups.Targets {
		if t.Kind == backup.KindFlags {
			r.ownBackupDir = t.Location
		}
	}
	r.nameOwnBackups()
	return nil
}

// nameOwnBackups covers the passphrase files that only root on each server can change.
func (r *caRotation) nameOwnBackups() {
	if r.ownBackupDir != "" {
		r.say("The servers' own backups in %s pause until you write a new passphrase into each server's --backup-passphrase-file. "+
			"Do that after step 4. With --backup-no-encryption they go on, and anyone who can read them has the new CA key.", r.ownBackupDir)
	}
}

func (r *caRotation) choosePassphrase(ctx context.Context, phase join.CAPhase) error {
	var present backup.Passphrase
	err := apiclient.StreamFrom(ctx, r.config(), backup.PathPassphrase, func(body io.Reader) error {
		text, err := io.ReadAll(body)
		present = backup.ParsePassphrase(text)
		return err
	})
	if err != nil {
		return err
	}
	r.passphrase, err = backup.LoadPassphrase(r.passphraseFile)
	if errors.Is(err, fs.ErrNotExist) {
		r.passphrase = present.Successor()
		if err := atomicfile.SaveShared(r.passphraseFile, r.passphrase.Text(), 0o600); err != nil {
			return err
		}
		r.say("saved a new backup passphrase in %s", r.passphraseFile)
		return nil
	}
	if err != nil {
		return err
	}
	if r.passphrase.Note != "" {
		fmt.Fprintf(r.ErrOut, "Note: %s.\n", r.passphrase.Note)
	}
	if phase == join.CARefuse && string(r.passphrase.Secret) == string(present.Secret) { // an interrupted run has set it
		return nil
	}
	return present.CheckSuccessor(r.passphrase)
}

// changePassphrase is the AfterRefusal of the join.CAOperator.
func (r *caRotation) changePassphrase(ctx context.Context) error {
	if r.passphraseFile == "" {
		return nil
	}
	return r.post(ctx, backup.PathSchedule, backup.Change{Passphrase: string(r.passphrase.Secret)}, &backup.ScheduleInfo{})
}

// reportBackups waits until the target has a backup with the new passphrase.
func (r *caRotation) reportBackups(ctx context.Context) {
	if r.passphraseFile == "" {
		r.say("The backup passphrase is the old one, so keep the backups on the servers. To copy them elsewhere, or to add a target, " +
			"first write a new one into a file, and run: sheepctl backup schedule --passphrase-file FILE")
		return
	}
	r.say("the backups have the passphrase in %s. Keep a copy where it outlives the servers. Earlier backups still open with their passphrase",
		r.passphraseFile)
	var problem error
	err := wait.PollUntilContextTimeout(ctx, caPoll, firstUploadWait, true, func(ctx context.Context) (bool, error) {
		var backups backup.Report
		if backups, problem = r.readBackups(ctx); problem != nil {
			return false, nil
		}
		if backups.Schedule.Target == "" || backups.Schedule.Interval == 0 {
			return true, nil
		}
		i := slices.IndexFunc(backups.Targets, func(t backup.Target) bool { return t.Kind == backup.KindS3 || t.Kind == backup.KindDirectory })
		if i < 0 {
			return false, nil
		}
		target := backups.Targets[i]
		if target.Error != "" {
			return false, errors.New(target.Error)
		}
		if target.Revision < backups.Schedule.Revision {
			return false, nil
		}
		r.say("%s has a backup with that passphrase", target.Location)
		return true, nil
	})
	if err != nil {
		r.say("Warning: the target has no such backup yet; see `sheepctl backup schedule`: %v", errors.Join(err, problem))
	}
}
