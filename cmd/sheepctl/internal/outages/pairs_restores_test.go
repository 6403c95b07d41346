//go:build linux

package outages

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/dynamic"

	"github.com/shepherd-project/shepherd/api/volumebackup"
	"github.com/shepherd-project/shepherd/api/volumemove"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/backup"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/claimdata"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/nsrestore"
)

// backupInterval is short enough for a cell to wait for the schedule.
const backupInterval = 30 * time.Second

func (o *operator) savedState() string { return filepath.Join(o.dir, "saved") }

// beginBackups makes the backup of the objects that all restores of a cell take.
func (o *operator) beginBackups() error {
	target := filepath.Join(o.dir, "shared")
	o.check(os.Mkdir(target, 0o700))
	// A passphrase of the generated form is not stretched. Any other would take most of the test's time.
	change := backup.Change{Target: &target, Volumes: new(true), Passphrase: "shepherd-" + rand.Text()}
	if err := o.changeSchedule(change); err != nil {
		return err
	}
	state, err := o.api.CoreV1().RESTClient().Get().AbsPath(backup.Path).DoRaw(o.ctx)
	return errors.Join(err, os.WriteFile(o.savedState(), state, 0o600))
}

// changeSchedule waits for the backups that any change begins.
func (o *operator) changeSchedule(change backup.Change) error {
	began := time.Now().Truncate(time.Second)
	if err := o.call(http.MethodPost, backup.PathSchedule, change, nil); err != nil {
		return err
	}
	var status volumebackup.Status
	err := o.retry(func() (err error) {
		status, err = o.Status(o.ctx)
		if slices.ContainsFunc(status.Claims, func(c volumebackup.Claim) bool { return c.Pending }) {
			return errors.New("backups are pending")
		}
		return err
	})
	for _, c := range status.Claims {
		switch {
		case err != nil:
		case c.Error != "":
			err = errors.New(c.Error)
		case !status.Paused && !c.Newest.IsZero() && c.Newest.Before(began):
			o.Errorf("the backup has succeeded, but has not saved claim %s", c.Name)
		}
	}
	return err
}

func (o *operator) backUp() error { return o.changeSchedule(backup.Change{}) }

// awaitSchedule lets the schedule make one more backup after that of its change.
func (o *operator) awaitSchedule() error {
	if err := o.changeSchedule(backup.Change{Interval: new(backupInterval)}); err != nil {
		return err
	}
	since := time.Now()
	return o.until("the next backup", func() bool {
		status, err := o.Status(o.ctx)
		isOld := func(c volumebackup.Claim) bool { return c.Newest.Before(since) }
		return err == nil && !slices.ContainsFunc(status.Claims, isOld)
	})
}

// Catalog, Status and Restore are nsrestore.Volumes.
func (o *operator) Catalog(context.Context) (all []volumebackup.Backup, err error) {
	err = o.call(http.MethodGet, volumebackup.PathCatalog, nil, &all)
	return all, err
}

func (o *operator) Status(context.Context) (status volumebackup.Status, err error) {
	err = o.call(http.MethodGet, volumebackup.PathStatus, nil, &status)
	return status, err
}

func (o *operator) Restore(_ context.Context, r volumebackup.RestoreRequest) (begun volumebackup.Restore, err error) {
	err = o.call(http.MethodPost, volumebackup.PathRestore, r, &begun)
	return begun, err
}

// List and Read are nsrestore.Backups.
func (o *operator) List(context.Context) ([]backup.Entry, error) {
	return []backup.Entry{{Name: "saved"}}, nil
}

func (o *operator) Read(_ context.Context, name, namespace string) (*nsrestore.Saved, error) {
	b, err := backup.Open(o.savedState(), nil)
	if err != nil {
		return nil, err
	}
	return nsrestore.Read(b, name, namespace)
}

func (o *operator) restoreVolume() error {
	return o.whileStopped(func() error {
		begun, err := o.Restore(o.ctx, volumebackup.RestoreRequest{Namespace: dataNamespace, Claim: o.claim(), Replace: true})
		if err == nil && begun.Manifest != nil {
			err = o.call(http.MethodPost, "/api/v1/namespaces/data/persistentvolumeclaims", json.RawMessage(begun.Manifest), nil)
		}
		if err != nil {
			return err
		}
		return o.until("the claim is bound", func() bool {
			claim, _ := o.stateOf(o.pod())
			return claim != nil && claim.Status.Phase == corev1.ClaimBound
		})
	})
}

// restoreNamespace follows a deletion.
func (o *operator) restoreNamespace() error {
	if err := o.deleteNamespace(); err != nil {
		return err
	}
	r := &nsrestore.Restore{
		Request: nsrestore.Request{Namespace: dataNamespace}, Timeout: operationTimeout, Backups: o, Volumes: o,
		Core: o.api.CoreV1(), Dynamic: dynamic.NewForConfigOrDie(o.cluster.Config), Out: o.Output(), Progress: io.Discard,
	}
	err := r.Run(o.ctx)
	if claim, _ := o.stateOf(o.pod()); err == nil && claim == nil {
		o.Error("the restore has succeeded, but the claim is missing")
	}
	return err
}

func (o *operator) restoreCluster() error {
	b, err := backup.Open(o.savedState(), nil)
	if err != nil {
		return err
	}
	var restored *backup.Restored
	if claim, _ := o.stateOf("db-0"); claim != nil && claim.CreationTimestamp.After(b.Header.Created) &&
		claim.Annotations[volumebackup.AnnotationRestoredFrom] == "" {
		// The restore undoes the creation of this namesake, whose rows are not those of the restored claim.
		defer func() { o.givenUp[0].Store(time.Now().Add(10 * time.Second).UnixMilli()) }()
	}
	replaceServer := func() (err error) {
		dir := filepath.Join(o.dir, "s1")
		o.check(errors.Join(o.server("s1").Stop(), os.RemoveAll(dir)))
		restored, err = b.Restore(backup.RestoreConfig{DataDir: dir, Name: "s1", Address: "s1:1", Now: time.Now()})
		o.check(err)
		o.startServer("s1")
		return nil
	}
	confirm := func() (err error) {
		patch := fmt.Sprintf(`{"metadata":{"annotations":{%q:"%d"}}}`, wire.AnnotationRestoreEpoch, restored.Epoch)
		for _, m := range o.allMachines() {
			if m.IsOn() {
				err = errors.Join(err, o.patch("/api/v1/nodes/"+m.name, patch))
			}
		}
		return err
	}
	return o.withLease("restore", replaceServer, func() error { return o.findData(b.Header.Revision) }, confirm)
}

// findData gives each claim what package claimdata finds on the nodes.
func (o *operator) findData(revision uint64) (err error) {
	e := claimdata.Evidence{Unseen: func(node string) bool { return node == "" }}
	for _, m := range o.allMachines() {
		var list []volumemove.Directory
		path := "/api/v1/nodes/" + m.name
		err := o.retry(func() error {
			if !m.IsOn() {
				return o.call(http.MethodDelete, path, nil, nil)
			}
			return o.call(http.MethodGet, path+"/proxy"+volumemove.PathDirectories, nil, &list)
		})
		if err != nil {
			return err
		}
		e.Directories = append(e.Directories, list...)
	}
	if e.Backups, err = o.Catalog(o.ctx); err != nil {
		return err
	}
	for member := range o.replicas {
		claim, v := o.stateOf(fmt.Sprint("db-", member))
		if v == nil {
			continue
		}
		place := claimdata.PlaceOf(v)
		switch l := e.Locate(claimdata.Claim{Object: claim, Place: place, Revision: revision, Bound: true}); {
		case len(l.Candidates) > 0 || place.Node == "": // the pod waits, or the claim is replicated by now
		case l.Newest == nil:
			b, _ := volumebackup.NewestOf(e.Backups, claim)
			fill := volumebackup.RestoreRequest{Namespace: b.Namespace, Claim: b.Claim, Snapshot: b.Snapshot, InPlace: true}
			_, err = o.Restore(o.ctx, fill)
		case l.Newest.Place != place:
			err = o.client().Adopt(o.ctx, v, l.Newest.Place)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
