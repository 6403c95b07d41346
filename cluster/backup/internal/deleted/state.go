// Package deleted finds the last state of each namespace that is deleted.
//
// Every server reads the events of its own store. It takes a namespace's objects from the immutable view in which the
// deletion began, so the deletion waits for nothing, and no command is needed.
//
//	recorder.go  follows the store, and takes the states
//	recent.go    remembers the objects that were deleted shortly before their namespace, as by `helm uninstall`
//	emptying.go  decides which of those a restore brings back; kinds.go has what it asks of an object
//	state.go     the stored form of a state
//	file.go      the names of the files, and which files give way
package deleted

import (
	"encoding/json"
	"fmt"
	"io"
	"time"

	"github.com/shepherd-project/shepherd/fsm"
)

// State is a namespace as it was before its deletion. Its JSON is a stored format.
type State struct {
	File `json:"-"`
	// Objects has the Namespace, all that was in it, its catalog of images, and the cluster-wide objects that
	// belong to it: owners, volumes, and the objects of its Helm releases.
	Objects []Object `json:"-"`
	// Incomplete says that the server has not seen the whole Window, so Objects may lack what was deleted in it.
	Incomplete bool `json:"incomplete,omitempty"`
	// Count is the number of the objects that follow in the stream.
	Count int `json:"count"`
}

// Object is an object of a State.
type Object struct {
	*fsm.Object
	// Deleted is zero unless the object was deleted before its namespace.
	Deleted time.Time
	// Withheld says that this deletion was probably meant, so a restore undoes it only on request.
	Withheld bool
}

// storedObject keeps the stored format apart from the names in fsm.Object.
type storedObject struct {
	Resource  string    `json:"resource"`
	Namespace string    `json:"namespace,omitempty"`
	Name      string    `json:"name"`
	UID       string    `json:"uid"`
	Created   uint64    `json:"created"`
	Modified  uint64    `json:"modified"`
	Deleting  bool      `json:"deleting,omitempty"`
	Deleted   time.Time `json:"deleted,omitzero"`
	Withheld  bool      `json:"withheld,omitempty"`
	Data      []byte    `json:"data"`
}

// Write writes one line of JSON for the state, and one for each object.
func (s *State) Write(w io.Writer) error {
	lines := json.NewEncoder(w)
	if err := lines.Encode(State{Incomplete: s.Incomplete, Count: len(s.Objects)}); err != nil {
		return err
	}
	for _, o := range s.Objects {
		line := storedObject{
			Resource: o.Key.Resource, Namespace: o.Key.Namespace, Name: o.Key.Name, UID: o.UID,
			Created: o.Created, Modified: o.Modified, Deleting: o.Deleting, Deleted: o.Deleted, Withheld: o.Withheld, Data: o.Data,
		}
		if err := lines.Encode(line); err != nil {
			return err
		}
	}
	return nil
}

// Read reads what Write wrote. It leaves File empty.
func Read(r io.Reader) (*State, error) {
	lines := json.NewDecoder(r)
	s := new(State)
	if err := lines.Decode(s); err != nil {
		return nil, err
	}
	for i := range s.Count {
		var line storedObject
		if err := lines.Decode(&line); err != nil {
			return nil, fmt.Errorf("object %d of %d: %w", i+1, s.Count, err)
		}
		stored := &fsm.Object{
			Key: fsm.Key{Resource: line.Resource, Namespace: line.Namespace, Name: line.Name}, UID: line.UID,
			Created: line.Created, Modified: line.Modified, Deleting: line.Deleting, Data: line.Data,
		}
		s.Objects = append(s.Objects, Object{Object: stored, Deleted: line.Deleted, Withheld: line.Withheld})
	}
	return s, nil
}
