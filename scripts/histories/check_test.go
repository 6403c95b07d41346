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
