package deleted

import (
	"bytes"
	"errors"
	"fmt"
	"iter"
	"slices"
	"time"

	"github.com/shepherd-project/shepherd/api/wire/imported"
	"github.com/shepherd-project/shepherd/fsm"
)

const (
	namespaces = "namespaces"
	batchSize  = 8192
)

// Recorder is for one goroutine at a time.
type Recorder struct {
	store   *fsm.Store
	cluster string

	cursor *fsm.Cursor // nil at the start, and after it was left behind
	// since is the view after which the recorder has seen all events.
	since struct {
		revision uint64
		time     time.Time
	}
	recent recent
}

// NewRecorder begins with the oldest event that the store has. So a server that has crashed during a deletion finds
// that deletion again in its replayed log.
func NewRecorder(store *fsm.Store, clusterID string) *Recorder {
	return &Recorder{store: store, cluster: clusterID, recent: recent{pages: map[string]*page{}}}
}

// CatchUp reads the events that the store has applied, and returns the states of the namespaces whose deletion has
// begun. An error does not void the states.
func (r *Recorder) CatchUp() (states []*State, errs error) {
	for last := r.store.View().Revision(); r.cursor == nil || r.cursor.Position() < last; {
		if r.cursor == nil {
			if err := r.rewind(); err != nil {
				return states, errors.Join(errs, err)
			}
		}
		events, err := r.cursor.Next(batchSize)
		if err != nil { // it was left behind, as by a snapshot; the other servers have seen what it has missed
			errs = errors.Join(errs, fmt.Errorf("the changes after revision %d were not read: %w", r.cursor.Position(), err))
			r.cursor = nil
			continue
		}
		if len(events) == 0 {
			break
		}
		for _, e := range events {
			state, err := r.read(e)
			if err != nil {
				errs = errors.Join(errs, fmt.Errorf("%s: %w", e.Object.Key, err))
			}
			if state != nil {
				states = append(states, state)
			}
		}
	}
	return states, errs
}

// rewind finds the oldest revision from which the store has all events, by bisection.
func (r *Recorder) rewind() error {
	low, high := uint64(0), r.store.View().Revision()
	for low < high {
		middle := low + (high-low)/2
		if _, err := r.store.Cursor(middle); errors.Is(err, fsm.ErrCompacted) {
			low = middle + 1
		} else {
			high = middle
		}
	}
	view, err := r.store.ViewAt(low)
	if err != nil {
		return err
	}
	r.since.revision, r.since.time = low, view.Time()
	r.cursor, err = r.store.Cursor(low)
	return err
}

// read returns nil unless the event begins the deletion of a namespace.
func (r *Recorder) read(e fsm.Event) (*State, error) {
	key := e.Object.Key
	if key.Resource == namespaces {
		return r.readNamespace(e)
	}
	if !isRestorable(key) {
		return nil, nil
	}
	if !beginsDeletion(e) {
		if uninstalls, err := beginsUninstall(e); !uninstalls {
			return nil, err
		}
	}
	at, known := r.store.TimeAt(e.Revision)
	if !known { // the store has just forgotten the event
		at = r.store.View().Time()
	}
	return nil, r.recent.add(e, at)
}

func (r *Recorder) readNamespace(e fsm.Event) (state *State, err error) {
	name := e.Object.Key.Name
	if beginsDeletion(e) {
		state, err = r.stateBefore(e)
		r.recent.close(name)
	}
	if e.Deleted || e.Prev == nil {
		r.recent.close(name)
		delete(r.recent.pages, name)
	}
	return state, err
}

func (r *Recorder) stateBefore(e fsm.Event) (*State, error) {
	namespace, name := e.Prev, e.Prev.Key.Name
	at, _ := r.store.TimeAt(e.Revision) // if it is unknown, so is the view
	view, err := r.store.ViewAt(e.Revision - 1)
	if err != nil {
		return nil, err
	}
	meta, err := metaOf(namespace)
	if err != nil {
		return nil, err
	}
	p := r.recent.page(name)
	earlier, errEarlier := withhold(view, name, p.departuresBefore(view, namespace, at))
	s := &State{Objects: earlier}
	s.File = File{
		Namespace: name, Cluster: r.cluster, Time: at, Revision: view.Revision(),
		Lifetime: at.Sub(meta.GetCreationTimestamp().Time),
	}
	hasSeenAll := r.since.revision < namespace.Created || at.Sub(r.since.time) >= Window
	s.Incomplete = !hasSeenAll || at.Sub(p.dropped) <= Window
	err = errors.Join(errEarlier, s.addPresent(view))
	slices.SortFunc(s.Objects, func(a, b Object) int { return a.Key.Compare(b.Key) })
	for _, o := range s.Objects {
		s.Size += int64(sizeOf(o.Object))
	}
	return s, err
}

// candidates yields the objects of a namespace, its catalog of images, and the cluster-wide objects that a restore may
// need. It reads none of the other namespaces.
func candidates(view *fsm.View, namespace string) iter.Seq[*fsm.Object] {
	return func(yield func(*fsm.Object) bool) {
		if catalog := view.Get(fsm.Key{Resource: imported.Resource, Name: namespace}); catalog != nil && !yield(catalog) {
			return
		}
		for _, name := range view.Resources() {
			if !isRestorable(fsm.Key{Resource: name}) {
				continue
			}
			for o := range view.List(name, "") { // the cluster-wide ones are the first
				if o.Key.Namespace != "" {
					break
				}
				if !yield(o) {
					return
				}
			}
			for o := range view.List(name, namespace) {
				if !yield(o) {
					return
				}
			}
		}
	}
}

// addPresent adds the objects of the view, except those of which the state has an earlier version. It goes on after
// an object that it cannot decode.
func (s *State) addPresent(view *fsm.View) (errs error) {
	has := map[fsm.Key]bool{}
	for _, o := range s.Objects {
		has[o.Key] = true
	}
	var clusterWide []*fsm.Object
	for o := range candidates(view, s.Namespace) {
		isNamed := o.Key.Name == s.Namespace && (o.Key.Resource == namespaces || o.Key.Resource == imported.Resource)
		switch {
		case has[o.Key]:
		case isNamed, o.Key.Namespace == s.Namespace && isRestorable(o.Key):
			s.Objects = append(s.Objects, Object{Object: o})
		case o.Key.Namespace == "" && isRestorable(o.Key):
			clusterWide = append(clusterWide, o)
		}
	}
	owners := map[string]bool{}
	for _, o := range s.Objects {
		if o.Key.Internal() {
			continue
		}
		uids, err := ownersOf(o.Object)
		errs = errors.Join(errs, err)
		for _, uid := range uids {
			owners[uid] = true
		}
	}
	for _, o := range clusterWide {
		belongs := owners[o.UID]
		if !belongs && bytes.Contains(o.Data, []byte(s.Namespace)) { // which spares the decoding of most
			namespace, err := namespaceOf(o)
			belongs = namespace == s.Namespace
			errs = errors.Join(errs, err)
		}
		if belongs {
			s.Objects = append(s.Objects, Object{Object: o})
		}
	}
	return errs
}
