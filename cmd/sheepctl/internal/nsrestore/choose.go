package nsrestore

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/shepherd-project/shepherd/api/volume/volumebackup"
	"github.com/shepherd-project/shepherd/cluster/backup"
)

// Request says what to restore.
type Request struct {
	Namespace string `json:"-"`
	// Backup names a backup, and At a time. With neither, the newest state is wanted.
	Backup string    `json:"backup,omitempty"`
	At     time.Time `json:"at,omitzero"`
	// Only has selectors of the form KIND or KIND/NAME.
	Only []string `json:"only,omitempty"`
}

func (r Request) wantsNewest() bool { return r.Backup == "" && r.At.IsZero() }

// Backups are the backups of a cluster's objects.
type Backups interface {
	// List returns the newest first. It includes the last states of the deleted namespaces with the request's name.
	List(ctx context.Context) ([]backup.Entry, error)
	// Read is as the function Read, or ReadDeleted.
	Read(ctx context.Context, name, namespace string) (*Saved, error)
}

// Choose finds the backup for a request. The newest ones may be from after the deletion.
func Choose(ctx context.Context, backups Backups, req Request, out io.Writer) (*Saved, error) {
	if req.Backup != "" {
		return readNamed(ctx, backups, req.Backup, req)
	}
	entries, err := backups.List(ctx)
	if err != nil {
		return nil, err
	}
	s := &search{backups: backups, req: req, progress: newProgress(out), seen: map[uint64]bool{}}
	found, rest, err := s.next(ctx, entries, req.At)
	if err != nil {
		return nil, fmt.Errorf("%w\nTo use another backup, name one from `sheepctl backup list`", err)
	}
	if found == nil {
		return nil, s.notFound()
	}
	if err := found.compareWithBackup(ctx, backups, rest); err != nil {
		return nil, err
	}
	if !req.At.IsZero() {
		return found, nil
	}
	return found, s.checkUnique(ctx, found, rest)
}

func readNamed(ctx context.Context, backups Backups, name string, req Request) (*Saved, error) {
	saved, err := backups.Read(ctx, name, req.Namespace)
	if err != nil {
		return nil, err
	}
	if saved == nil {
		return nil, fmt.Errorf("backup %s lacks namespace %s, or was made during its deletion: name an earlier one",
			name, req.Namespace)
	}
	if err := saved.addWithheld(req.Only); err != nil {
		return nil, err
	}
	if saved.last != nil && backup.IsDeletedName(name) { // a file needs no cluster
		entries, err := backups.List(ctx)
		if err == nil {
			err = saved.compareWithBackup(ctx, backups, entries)
		}
		if err != nil {
			return nil, err
		}
	}
	if unmatched := saved.narrow(req.Only); unmatched != "" {
		return nil, fmt.Errorf("backup %s has no %s in namespace %s: `-o name` lists its objects",
			name, unmatched, req.Namespace)
	}
	return saved, nil
}

type search struct {
	backups  Backups
	req      Request
	progress *progress
	seen     map[uint64]bool // by revision, because each server has a copy
}

// next returns the first backup up to a time that has what is wanted, or nil, and the entries after it.
func (s *search) next(ctx context.Context, entries []backup.Entry, until time.Time) (*Saved, []backup.Entry, error) {
	for i, e := range entries {
		isTooLate := !until.IsZero() && e.Created.After(until)
		if s.seen[e.Revision] || isTooLate {
			continue
		}
		s.seen[e.Revision] = true
		s.progress.say("searching the backup of %s", stamp(e.Created))
		saved, err := s.backups.Read(ctx, e.Name, s.req.Namespace)
		if err == nil && saved != nil {
			err = saved.addWithheld(s.req.Only)
		}
		if err != nil {
			return saved, entries[i+1:], err
		}
		if saved != nil && saved.narrow(s.req.Only) == "" {
			return saved, entries[i+1:], nil
		}
	}
	return nil, nil, nil
}

func (s *search) notFound() error {
	which := "no backup"
	if !s.req.At.IsZero() {
		which += " up to " + stamp(s.req.At)
	}
	what := "namespace " + s.req.Namespace
	if len(s.req.Only) > 0 {
		what = strings.Join(s.req.Only, " and ") + " in " + what
	}
	return fmt.Errorf("%s has %s: see `sheepctl backup list`, or name a file. "+
		"`sheepctl backup volumes` lists the data of deleted claims, which is kept longer", which, what)
}

// maxNamesakes limits the search for earlier namespaces, because a CI system may use one name all day.
const maxNamesakes = 10

// ofOneLocation keeps the last states, and the backups of the location that reaches back furthest.
func ofOneLocation(entries []backup.Entry) []backup.Entry {
	var longest string
	for _, e := range entries {
		if e.Kind != backup.KindDeleted {
			longest = e.Location
		}
	}
	return slices.DeleteFunc(slices.Clone(entries), func(e backup.Entry) bool {
		return e.Kind != backup.KindDeleted && e.Location != longest
	})
}

// checkUnique fails if the name has had another UID: a tool may have created the namespace again, with
// empty volumes and new passwords. A namespace that was restored continues its predecessor.
func (s *search) checkUnique(ctx context.Context, newest *Saved, older []backup.Entry) error {
	older = ofOneLocation(older)
	all := []*Saved{newest}
	for last := newest; len(older) > 0 && len(all) < maxNamesakes; {
		if last.namespace.GetAnnotations()[volumebackup.AnnotationRestoredFrom] != "" {
			break
		}
		earlier, rest, err := s.next(ctx, older, last.namespace.GetCreationTimestamp().Time)
		if err != nil {
			return fmt.Errorf("look for earlier namespaces of that name: %w\nTo go on, name the backup %s", err, newest.Name)
		}
		if earlier != nil && earlier.namespace.GetUID() != last.namespace.GetUID() {
			all = append(all, earlier)
			last = earlier
		}
		older = rest
	}
	if len(all) == 1 {
		return nil
	}
	message := fmt.Sprintf("%d namespaces have had the name %s. Name the backup of the one that you want:",
		len(all), s.req.Namespace)
	if len(all) == maxNamesakes {
		message = "at least " + message
	}
	for _, saved := range all {
		message += fmt.Sprintf("\n  UID %s, created %s: sheepctl backup restore-namespace %s %s",
			saved.namespace.GetUID(), stamp(saved.namespace.GetCreationTimestamp().Time), s.req.Namespace, saved.Name)
	}
	return errors.New(message)
}
