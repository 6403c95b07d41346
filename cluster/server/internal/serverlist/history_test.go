package serverlist

import (
	"context"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/fsm"
)

func TestSearchedServerMustContinueTheHistory(t *testing.T) {
	for name, c := range map[string]struct {
		known       string
		unconfirmed bool
		want        int
	}{
		"a listed address":                {"", true, http.StatusOK},
		"the same epoch":                  {"5", true, http.StatusOK},
		"a restore that is not confirmed": {"4", true, http.StatusServiceUnavailable},
		"a confirmed restore":             {"4", false, http.StatusOK},
		"a server from before a restore":  {"6", false, http.StatusServiceUnavailable},
		"a malformed epoch":               {"x", false, http.StatusServiceUnavailable},
	} {
		synctest.Test(t, func(t *testing.T) {
			f := newFixture(t, "a")
			if err := f.store.Rebase(5); err != nil {
				t.Fatal(err)
			}
			if c.unconfirmed {
				op := fsm.Op{Verb: fsm.Create, Key: fsm.RestoreKey, UID: "restore", Data: []byte("{}")}
				if res, err := f.Propose(t.Context(), fsm.Command{Term: 1, Ops: []fsm.Op{op}}); err != nil || res.Code != fsm.OK {
					t.Fatal(res, err)
				}
			}
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute) // it ends the watch
			defer cancel()
			w, r := httptest.NewRecorder(), httptest.NewRequestWithContext(ctx, http.MethodGet, wire.PathServers, nil)
			r.Header.Set(wire.HeaderKnownEpoch, c.known)
			if f.ServeAgent(w, r, "w"); w.Code != c.want {
				t.Errorf("%s: got %d %s, want %d", name, w.Code, w.Body, c.want)
			}
		})
	}
}
