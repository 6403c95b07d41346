package histories

import (
	"strings"
	"testing"
)

// A write without a response may have happened at a revision that no watch covers. That explains no other value.
func TestUnknownWriteBetweenWatches(t *testing.T) {
	for _, c := range []struct {
		read         string
		watchedUntil uint64
		linearizable bool
	}{{"written", 1, true}, {"invented", 1, false}, {"written", 2, false}} {
		r, keys := newRecorder(), []string{"k"}
		r.segments = []*segment{{from: 1, to: c.watchedUntil}}
		r.addList(0, keys, list{revision: 1, objects: map[string]answer{}}, r.now())
		r.add(0, operation{Verb: verbCreate, Key: "k", Data: data{V: "written"}}, answer{Is: isUnknown}, r.now())
		r.addList(1, keys, list{revision: 2, objects: map[string]answer{"k": {Is: isOK, UID: "u", Version: 2, Data: data{V: c.read}}}}, r.now())
		if found := strings.Join(r.check(false, ""), "\n"); strings.Contains(found, "not linearizable") == c.linearizable {
			t.Errorf("%+v: found %q", c, found)
		}
	}
}

// A resend that deletes the next object of the same name has been applied twice.
func TestUnknownDeleteExplainsOneDeletion(t *testing.T) {
	events := map[uint64]event{
		2: {Type: "DELETED", Key: "k", UID: "first", Revision: 2},
		4: {Type: "DELETED", Key: "k", UID: "second", Revision: 4},
	}
	r := newRecorder()
	for requests := range 3 {
		if _, found := resolve(r.ops, events, true); len(found) != len(events)-requests {
			t.Errorf("%d requests: found %q", requests, found)
		}
		r.add(0, operation{Verb: verbDelete, Key: "k"}, answer{Is: isUnknown}, r.now())
	}
}

func TestRejectedWriteIsFoundDespiteAGap(t *testing.T) {
	r := newRecorder()
	r.lists = []list{{revision: 1}, {revision: 3}}
	r.segments = []*segment{{from: 1, to: 2, events: []event{{Type: "ADDED", Key: "k", UID: "u", Revision: 2, Data: data{V: "v"}}}}}
	r.add(0, operation{Verb: verbCreate, Key: "k", Data: data{V: "v"}}, answer{Is: isConflict}, r.now())
	if found := strings.Join(r.check(false, ""), "\n"); !strings.Contains(found, "v was rejected") {
		t.Errorf("found %q", found)
	}
}
