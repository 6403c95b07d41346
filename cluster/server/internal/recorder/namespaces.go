package recorder

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/findings"
	"github.com/shepherd-project/shepherd/api/history"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/volumebackup"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/server/internal/recorder/internal/record"
	"github.com/shepherd-project/shepherd/fsm"
)

// The note about a namespace is a part of the command that deletes, creates or restores it. So it is stored
// exactly once, whichever client has asked.

type userKey struct{}

// WithUser lets NoteNamespaces name the sender of a request, if that may change a Namespace.
func WithUser(ctx context.Context, req *wire.Request) context.Context {
	name, isBelow := strings.CutPrefix(req.Path, "/api/v1/namespaces")
	if !isBelow || strings.Contains(strings.Trim(name, "/"), "/") {
		return ctx
	}
	return context.WithValue(ctx, userKey{}, req.User)
}

// NoteNamespaces adds a note to a command for each namespace that it deletes or brings back.
// The command is valid also with an error, and then lacks a note.
func (r *Recorder) NoteNamespaces(ctx context.Context, cmd fsm.Command) (_ fsm.Command, errs error) {
	for _, op := range cmd.Ops {
		if op.Key.Resource != "namespaces" {
			continue
		}
		view := r.cfg.Store.View()
		user, _ := ctx.Value(userKey{}).(string) // a controller has none
		now := r.cfg.Node.Now().UTC().Truncate(time.Millisecond)
		e, err := noteOf(view, op, history.Event{
			ID: fmt.Sprint(op.Key.Name, ".", view.Revision()), Kind: history.Namespace, Start: now, End: now,
			Subject: "namespace/" + op.Key.Name, Status: findings.OK, User: record.Line(user),
			Namespace: op.Key.Name, Resource: "pods", // whoever may list its pods may read the note
		})
		if err == nil && e != nil {
			cmd, err = withNote(view, cmd, e)
		}
		if err != nil {
			errs = errors.Join(errs, fmt.Errorf("the history lacks a change of namespace %s: %w", op.Key.Name, err))
		}
	}
	return cmd, errs
}

// noteOf completes a blank note for an operation on a Namespace. It returns nil if that is no news.
func noteOf(view *fsm.View, op fsm.Op, e history.Event) (*history.Event, error) {
	old := view.Get(op.Key)
	if old != nil && old.Deleting {
		return nil, nil
	}
	if op.Verb == fsm.Delete || op.Deleting {
		e.Action = history.Delete
		e.Message = "it was deleted"
		return &e, nil
	}
	before, err := annotationsOf(old)
	if err != nil {
		return nil, err
	}
	after, err := annotationsOf(&fsm.Object{Key: op.Key, UID: op.UID, Data: op.Data})
	if err != nil {
		return nil, err
	}
	last, err := lastNote(view, op.Key.Name)
	if err != nil {
		return nil, err
	}
	const marker = volumebackup.AnnotationRestoring
	switch {
	case after[marker] != "" && after[marker] != before[marker]:
		e.Action = history.Restore
		e.Status = findings.Warning
		e.Message = "a restore began, and has not finished"
		e.Detail, _ = describeRestore(after[marker])
	case after[marker] == "" && before[marker] != "":
		e.Action = history.Restore
		e.Message = "a restore into it has ended"
		if origin := volumebackup.AnnotationRestoredFrom; after[origin] != before[origin] {
			e.Message = "it was restored"
		}
		var apart bool
		if e.Detail, apart = describeRestore(before[marker]); apart {
			e.Status = findings.Warning
			e.Message += ", with members that were saved apart"
		}
		if last.Action == history.Restore && last.Status != findings.OK { // it replaces the note of the beginning
			e.ID = last.ID
			e.Start = last.Start
		}
	case old == nil && last.Action == history.Delete:
		e.Action = history.Create
		e.Message = "it was created again"
	default:
		return nil, nil
	}
	return &e, nil
}

func annotationsOf(o *fsm.Object) (map[string]string, error) {
	if o == nil {
		return nil, nil
	}
	obj, err := resource.Decode(o)
	meta, isObject := obj.(metav1.Object)
	if err != nil || !isObject {
		return nil, err
	}
	return meta.GetAnnotations(), nil
}

// describeRestore takes the value of volumebackup.AnnotationRestoring. It also reports whether the members of a
// set get data of different instants.
func describeRestore(marker string) (text string, apart bool) {
	var restore struct {
		Chosen string
		Only   []string
		Apart  []string
	}
	if err := json.Unmarshal([]byte(marker), &restore); err != nil || restore.Chosen == "" {
		return "its backup is unknown", false
	}
	text = "from the backup " + path.Base(restore.Chosen) // the rest of a URL may hold a secret
	if len(restore.Only) > 0 {
		text = "only " + strings.Join(restore.Only, ", ") + ", " + text
	}
	if len(restore.Apart) > 0 {
		text += "; saved apart: " + strings.Join(restore.Apart, ", ")
	}
	return record.Line(text), len(restore.Apart) > 0
}

// lastNote returns the zero value if a namespace has no note.
func lastNote(view *fsm.View, namespace string) (last history.Event, err error) {
	var newest *fsm.Object
	for o := range view.List(noteResource, string(history.Namespace)) {
		name, _, _ := strings.Cut(o.Key.Name, ".")
		if name == namespace && (newest == nil || o.Created > newest.Created) {
			newest = o
		}
	}
	if newest != nil {
		err = json.Unmarshal(newest.Data, &last)
	}
	return last, err
}

// withNote returns a command that also creates or replaces a note.
func withNote(view *fsm.View, cmd fsm.Command, e *history.Event) (fsm.Command, error) {
	data, err := json.Marshal(e)
	if err != nil {
		return cmd, err
	}
	op := fsm.Op{Verb: fsm.Create, Key: noteKey(*e), UID: objectUID, Data: data}
	exists := view.Get(op.Key) != nil
	if exists {
		op.Verb = fsm.Update
	}
	cmd.Pre = append(slices.Clip(cmd.Pre), fsm.Precondition{Key: op.Key, Absent: !exists})
	cmd.Ops = append(slices.Clip(cmd.Ops), op)
	return cmd, nil
}

// trimNamespaceNotes drops the oldest notes. If each change of a namespace did that, concurrent ones would conflict.
func (t *term) trimNamespaceNotes(ctx context.Context, view *fsm.View) error {
	surplus := surplusNotes(view, history.Namespace, 0)
	if len(surplus) == 0 {
		return nil
	}
	if err := t.propose(ctx, fsm.Command{Term: t.number, Ops: surplus}); err != nil {
		return fmt.Errorf("drop the oldest notes about namespaces: %w", err)
	}
	return nil
}
