package backup

import (
	"errors"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/uuid"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/fsm"
)

// stateEdit collects changes of a backup's state, which no server runs yet. Each key may change once.
type stateEdit struct {
	view    *fsm.View
	decoder *resource.Decoder
	ops     []fsm.Op
	err     error
	// returning is that of Protections.
	returning []string
}

type object interface {
	runtime.Object
	metav1.Object
}

func (b *Backup) edit() *stateEdit {
	return &stateEdit{view: b.Store.View(), decoder: resource.NewDecoder(0)}
}

// apply returns the index of the state.
func (e *stateEdit) apply(store *fsm.Store, index, term uint64) (uint64, error) {
	if e.err != nil {
		return 0, fmt.Errorf("prepare the restored objects: %w", e.err)
	}
	for _, op := range e.ops {
		index++
		if err := applyOps(store, index, term, op); err != nil {
			return 0, fmt.Errorf("change %s: %w", op.Key, err)
		}
	}
	return index, nil
}

// put creates or replaces a key.
func (e *stateEdit) put(key fsm.Key, data []byte) {
	op := fsm.Op{Verb: fsm.Create, Key: key, UID: string(uuid.NewUUID()), Data: data}
	if o := e.view.Get(key); o != nil {
		op.Verb, op.UID, op.Deleting = fsm.Update, o.UID, o.Deleting
	}
	e.ops = append(e.ops, op)
}

// remove ignores finalizers, and a key that does not exist.
func (e *stateEdit) remove(key fsm.Key) {
	if o := e.view.Get(key); o != nil {
		e.ops = append(e.ops, fsm.Op{Verb: fsm.Delete, Key: key, UID: o.UID})
	}
}

// visit passes each object of a kind, which must not be changed.
func visit[T object](e *stateEdit, groupResource string, each func(fsm.Key, T)) {
	for o := range e.view.List(groupResource, "") {
		obj, _, err := resource.Get[T](e.decoder, e.view, groupResource, o.Key.Namespace, o.Key.Name)
		if err != nil {
			e.err = errors.Join(e.err, err)
			continue
		}
		each(o.Key, obj)
	}
}

// rewrite passes a copy of each object of a kind, and stores it if the function returns true.
func rewrite[T object](e *stateEdit, groupResource string, change func(T) bool) {
	visit(e, groupResource, func(key fsm.Key, obj T) {
		if obj = obj.DeepCopyObject().(T); change(obj) {
			data, err := resource.Encode(obj)
			e.err = errors.Join(e.err, err)
			e.put(key, data)
		}
	})
}

// removePods covers only those that have not finished.
func (e *stateEdit) removePods(matches func(*corev1.Pod) bool) {
	visit(e, "pods", func(key fsm.Key, pod *corev1.Pod) {
		if !wire.PodFinished(pod) && matches(pod) {
			e.remove(key)
		}
	})
}
