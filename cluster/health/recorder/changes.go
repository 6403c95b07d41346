package recorder

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/volume/deletedvolume"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/health/findings"
	"github.com/shepherd-project/shepherd/cluster/health/history"
	"github.com/shepherd-project/shepherd/cluster/health/recorder/internal/record"
	"github.com/shepherd-project/shepherd/fsm"
)

// What the history says about a change is a part of the command that makes the change. So it is stored exactly
// once, whichever client has asked, and no failover loses its user.

// sender is zero for a controller.
type sender struct {
	user    string
	deletes bool
	// node is set for an agent. needsSpace says that it deletes a volume for its space.
	node       string
	needsSpace bool
}

type senderKey struct{}

// WithUser lets NoteChanges name the sender of a request. An agent is no user.
func WithUser(ctx context.Context, req *wire.Request) context.Context {
	if req.Node != "" && req.Method != http.MethodDelete {
		return ctx
	}
	if req.Node != "" {
		query, _ := url.ParseQuery(req.RawQuery) // the API refuses a malformed one
		return context.WithValue(ctx, senderKey{}, sender{node: req.Node, needsSpace: query.Has(deletedvolume.ParamForSpace)})
	}
	return context.WithValue(ctx, senderKey{}, sender{user: req.User, deletes: req.Method == http.MethodDelete})
}

// UserOf returns the user whom WithUser has named, or "".
func UserOf(ctx context.Context) string {
	from, _ := ctx.Value(senderKey{}).(sender)
	return from.user
}

// change is one operation of a command, before it is proposed.
type change struct {
	sender
	view *fsm.View
	op   fsm.Op
	now  time.Time
}

// NoteChanges adds to a command what the history keeps of it. The command is valid also with an error, and then
// lacks a note.
func (r *Recorder) NoteChanges(ctx context.Context, cmd fsm.Command) (_ fsm.Command, errs error) {
	from, _ := ctx.Value(senderKey{}).(sender)
	for _, op := range cmd.Ops {
		if !isNoted(op.Key, from) {
			continue
		}
		c := change{sender: from, view: r.cfg.Store.View(), op: op, now: r.cfg.Node.Now().UTC().Truncate(time.Millisecond)}
		key, data, err := c.entry()
		if err != nil {
			errs = errors.Join(errs, fmt.Errorf("the history lacks a change of %s: %w", op.Key, err))
		} else if data != nil {
			cmd = withEntry(c.view, cmd, key, data)
		}
	}
	return cmd, errs
}

// isNoted keeps most writes from any further work.
func isNoted(key fsm.Key, from sender) bool {
	switch {
	case key.Resource == "namespaces", key.Resource == "persistentvolumes", isOfGrant(key):
		return true
	case from.deletes:
		return deletedKinds[key.Resource] != ""
	}
	return from.user != "" && (isWorkload(key) || editedKinds[key.Resource] != "")
}

// entry returns the object to store for the change. Its data is nil if there is none.
func (c change) entry() (key fsm.Key, data []byte, err error) {
	var note *history.Event
	switch {
	case c.op.Key.Resource == "namespaces":
		note, err = c.namespaceNote()
	case isOfGrant(c.op.Key):
		if note, err = c.accessNote(); note == nil && err == nil && c.user != "" { // the grant's other roles, or an edit by hand
			note, err = c.editNote()
		}
	case c.deletes:
		note, err = c.deletionNote()
	case c.op.Key.Resource == "persistentvolumes":
		note, err = c.erasureNote()
	case editedKinds[c.op.Key.Resource] != "":
		note, err = c.editNote()
	default:
		return c.author()
	}
	if err != nil || note == nil {
		return key, nil, err
	}
	data, err = json.Marshal(note)
	return noteKey(*note), data, err
}

func (c change) blankNote(kind history.Kind, id, subject string) history.Event {
	return history.Event{ID: id, Kind: kind, Start: c.now, End: c.now, Subject: subject, Status: findings.OK, User: record.Line(c.user)}
}

// beginsDeletion is false for the later steps of a deletion, such as the removal of the last finalizer.
func (c change) beginsDeletion() bool {
	old := c.view.Get(c.op.Key)
	return old != nil && !old.Deleting && (c.op.Verb == fsm.Delete || c.op.Deleting)
}

// written is the object after the operation.
func (c change) written() *fsm.Object {
	return &fsm.Object{Key: c.op.Key, UID: c.op.UID, Data: c.op.Data}
}

func decodeAs[T metav1.Object](o *fsm.Object) (typed T, err error) {
	obj, err := resource.Decode(o)
	typed, isIt := obj.(T)
	if err == nil && !isIt {
		err = fmt.Errorf("%s has the unexpected type %T", o.Key, obj)
	}
	return typed, err
}

// withEntry returns a command that also creates or replaces an object.
func withEntry(view *fsm.View, cmd fsm.Command, key fsm.Key, data []byte) fsm.Command {
	op := fsm.Op{Verb: fsm.Create, Key: key, UID: objectUID, Data: data}
	exists := view.Get(key) != nil
	if exists {
		op.Verb = fsm.Update
	}
	cmd.Pre = append(slices.Clip(cmd.Pre), fsm.Precondition{Key: key, Absent: !exists})
	cmd.Ops = append(slices.Clip(cmd.Ops), op)
	return cmd
}

// trimNotes drops the oldest notes of changes. If each change did that, concurrent ones would conflict.
func (t *term) trimNotes(ctx context.Context, view *fsm.View) error {
	const perCommand = 1000
	surplus := slices.Concat(surplusNotes(view, history.Namespace, 0), surplusNotes(view, history.Access, 0),
		surplusNotes(view, history.Rollout, 0), surplusByNamespace(view, history.Deletion), surplusByNamespace(view, history.Edit))
	for ops := range slices.Chunk(surplus, perCommand) {
		if err := t.propose(ctx, fsm.Command{Term: t.number, Ops: ops}); err != nil {
			return fmt.Errorf("drop the oldest notes about changes: %w", err)
		}
	}
	return nil
}
