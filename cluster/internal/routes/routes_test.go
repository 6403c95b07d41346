package routes

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/shepherd-project/shepherd/api/wire"
)

// TestWhoMayUseEachRoute in cluster/server tests the rows of the table.

func TestARouteNeedsARowAndAGuard(t *testing.T) {
	mux := NewMux(nil)
	serve := func(http.ResponseWriter, *http.Request) error { return nil }
	mux.Handle("GET "+wire.PathStatus, serve)
	w := httptest.NewRecorder()
	mux.ServeHTTP(w, httptest.NewRequest("GET", wire.PathStatus, nil))
	if w.Code != http.StatusUnauthorized {
		t.Errorf("without a guard: status %d", w.Code)
	}

	defer func() {
		if recover() == nil {
			t.Error("a route without a row was added")
		}
	}()
	mux.Handle("GET "+wire.PathStatus+"/more", serve)
}

func TestARowCoversOnlyItsPaths(t *testing.T) {
	for path, want := range map[string]Who{
		wire.PathPrefix + "volume-backups":          Administrator,
		wire.PathPrefix + "volume-backups/read/a/b": AdminCertificate,
		wire.PathPrefix + "volume-backups/other":    0,
		"status":                                    0,
	} {
		if got := For(path).Who; got != want {
			t.Errorf("%s: got %d, want %d", path, got, want)
		}
	}
}
