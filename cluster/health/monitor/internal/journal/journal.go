// Package journal remembers the last changes that users have made to the objects. Every server reads them from its
// own store, so a new leader has them at once, and nothing is written. A change has no value of any field.
//
// The journal has the last 32 changes of each of 500 namespaces. It leaves out statuses, events, Leases, what
// controllers derive, and the deletion of a controller's pod. A change names its user; see users.go.
package journal

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/api/base/backoff"
	"github.com/shepherd-project/shepherd/api/base/loop"
	"github.com/shepherd-project/shepherd/cluster/health/findings"
	"github.com/shepherd-project/shepherd/fsm"
)

const (
	// A busy object displaces few changes of its namespace, and a busy namespace none of another.
	perObject, perNamespace = 4, 32
	maxNamespaces           = 500
	maxDepartures           = 4096
	// pause gathers the events of a busy store, of which only the last few in each namespace are decoded.
	pause     = 250 * time.Millisecond
	batchSize = 8192
)

// Journal is safe for concurrent use.
type Journal struct {
	store  *fsm.Store
	logger hclog.Logger

	mu       sync.Mutex // guards what follows
	position uint64
	memory   memory
	// pruneAt is the number of users at which those of forgotten changes are dropped.
	pruneAt int

	notedMu sync.Mutex        // taken after mu
	noted   map[uint64]string // users that are not in the memory yet
}

// memory implements findings.Journal.
type memory struct {
	// since is when the journal began, or last missed events. evicted is the last change of a page that was dropped.
	since, evicted time.Time
	pages          map[string]page // by namespace, or "" for cluster-wide policy, or findings.NodeChanges
	departures     map[departure]time.Time
	users          map[uint64]string // by the revision of their change
}

// page is replaced, never changed, so a snapshot may share it.
type page struct {
	changes []findings.Lead // the newest first, and at least one
	// since is the time of the newest change for which there was no space.
	since time.Time
}

type departure struct {
	controller types.UID
	node       string
}

// New begins with the store's present state.
func New(store *fsm.Store, logger hclog.Logger) *Journal {
	j := &Journal{store: store, logger: logger, noted: map[uint64]string{}}
	j.memory = memory{pages: map[string]page{}, departures: map[departure]time.Time{}, users: map[uint64]string{}}
	j.skipLocked()
	return j
}

// skipLocked gives up the events that are not read yet.
func (j *Journal) skipLocked() {
	view := j.store.View()
	j.position, j.memory.since = view.Revision(), view.Time()
}

// Follow reads the store's events before it forgets them, until ctx ends or the store halts.
func (j *Journal) Follow(ctx context.Context) {
	for backoff.Sleep(ctx, pause) {
		j.mu.Lock()
		j.catchUpLocked()
		next := j.position + 1
		j.mu.Unlock()
		if j.store.WaitRevision(ctx, next) != nil {
			return
		}
	}
}

// Snapshot has all changes that the store has applied.
func (j *Journal) Snapshot() findings.Journal {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.catchUpLocked()
	now := j.store.View().Time()
	maps.DeleteFunc(j.memory.departures, func(_ departure, at time.Time) bool { return now.Sub(at).Abs() > time.Hour })
	copied := j.memory
	copied.pages, copied.departures = maps.Clone(copied.pages), maps.Clone(copied.departures)
	copied.users = maps.Clone(copied.users)
	return &copied
}

func (j *Journal) catchUpLocked() {
	defer j.takeUsersLocked()
	for last := j.store.View().Revision(); j.position < last; {
		var events []fsm.Event
		cursor, err := j.store.Cursor(j.position)
		if err == nil {
			events, err = cursor.Next(batchSize)
		}
		if err != nil || len(events) == 0 { // as after a snapshot; findings say how far back the journal reaches
			j.skipLocked()
			return
		}
		j.position = cursor.Position()
		// All servers read the same objects, so a panic must stop none.
		ctx := hclog.WithContext(context.Background(), j.logger)
		if err := loop.Recover(ctx, func() error { return j.readLocked(events) }); err != nil {
			j.logger.Warn("findings will not list some changes", "error", err)
		}
	}
}

// readLocked goes backwards, so that it can skip the events that newer ones would displace.
func (j *Journal) readLocked(events []fsm.Event) (errs error) {
	added := map[string][]findings.Lead{}
	ofObject := map[fsm.Key]int{}
	removed := map[string]bool{}
	for _, e := range slices.Backward(events) {
		errs = errors.Join(errs, j.addMovedTags(added, removed, e))
		key := e.Object.Key
		namespace, matters := pageOf(key)
		if !matters || removed[namespace] || len(added[namespace]) > perNamespace || ofObject[key] == perObject {
			continue
		}
		if key.Resource == namespaces && e.Deleted { // its name may become another tenant's
			removed[namespace] = true
			delete(j.memory.pages, namespace)
			continue
		}
		at, known := j.store.TimeAt(e.Revision)
		if !known { // the store has just forgotten it
			j.memory.since = j.store.View().Time()
			continue
		}
		change, err := changeOf(e)
		errs = errors.Join(errs, err, j.memory.noteDeparture(e, at))
		if change != nil {
			change.Time, change.Revision = at, e.Revision
			added[namespace] = append(added[namespace], *change)
			ofObject[key]++
		}
	}
	for namespace, changes := range added {
		j.memory.add(namespace, changes)
	}
	return errs
}

// add takes the newest change first.
func (m *memory) add(namespace string, changes []findings.Lead) {
	old, known := m.pages[namespace]
	if !known {
		old.since = m.evicted
	}
	next := page{since: old.since}
	ofObject := map[string]int{}
	for _, c := range slices.Concat(changes, old.changes) {
		if len(next.changes) == perNamespace {
			next.since = c.Time
			break
		}
		ofObject[c.Subject]++
		isFuture := c.Time.After(changes[0].Time) // the clock was set back
		if ofObject[c.Subject] <= perObject && !isFuture {
			next.changes = append(next.changes, c)
		}
	}
	m.pages[namespace] = next
	if len(m.pages) > maxNamespaces {
		quietest := slices.MinFunc(slices.Collect(maps.Keys(m.pages)), func(a, b string) int {
			return m.pages[a].changes[0].Time.Compare(m.pages[b].changes[0].Time)
		})
		m.evicted = m.pages[quietest].changes[0].Time
		delete(m.pages, quietest)
	}
}

func (m *memory) noteDeparture(e fsm.Event, at time.Time) error {
	d, err := departureOf(e)
	if d == (departure{}) || !at.After(m.departures[d]) {
		return err
	}
	if len(m.departures) >= maxDepartures { // a cause then lacks its proof, and is not stated
		clear(m.departures)
	}
	m.departures[d] = at
	return nil
}

func (m *memory) Changes(namespace string) ([]findings.Lead, time.Time) {
	p, known := m.pages[namespace]
	if !known {
		p.since = m.evicted
	}
	if m.since.After(p.since) {
		p.since = m.since
	}
	return m.withUsers(p.changes), p.since
}

func (m *memory) Departure(controller types.UID, node string) time.Time {
	return m.departures[departure{controller, node}]
}
