package upstream

import (
	"context"
	"crypto/tls"
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/shepherd-project/shepherd/api/wire"
)

// listPool dials nothing.
func listPool(t *testing.T, path string, seeds ...string) *Pool {
	t.Helper()
	cfg := DefaultConfig()
	cfg.Seeds, cfg.Path, cfg.TLS = seeds, path, func() (*tls.Config, error) { return nil, errors.New("unused") }
	p, err := New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

func TestSearchOrderOutlastsARestart(t *testing.T) {
	path := filepath.Join(t.TempDir(), "upstream.json")
	if err := listPool(t, path, "join:1").Learn([]string{"a:1"}, "vip:1"); err != nil {
		t.Fatal(err)
	}
	p := listPool(t, path, "join:1")
	p.fail("a:1", errors.New("test"))
	p.fail("join:1", errors.New("test"))
	if got, want := p.SearchOrder([]string{"a:1", "own:1"}), []string{"a:1", "own:1", "vip:1", "join:1"}; !slices.Equal(got, want) {
		t.Errorf("the order is %v, want %v", got, want)
	}
}

// The servers of join may have been replaced long ago, and each would cost a dial's timeout.
func TestFailoverTriesTheListBeforeTheSeeds(t *testing.T) {
	p := listPool(t, "", "gone:1")
	if err := p.Update([]string{"a:1", "b:1", "c:1"}); err != nil {
		t.Fatal(err)
	}
	for range 6 {
		failed := p.Current()
		if order := p.candidates(); order[3] != "gone:1" {
			t.Fatalf("at %s the order is %v", failed, order)
		}
		p.fail(failed, errors.New("test"))
		if now := p.Current(); now == failed || now == "gone:1" {
			t.Fatalf("after %s comes %s", failed, now)
		}
		clear(p.down)
	}
}

func TestListIsStoredAfterAFailedWrite(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "agent")
	if err := os.WriteFile(dir, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	p, list := listPool(t, filepath.Join(dir, "upstream.json"), "join:1"), []string{"a:1"}
	if err := p.Update(list); err == nil || p.Stored() != nil || p.Current() != "a:1" {
		t.Fatalf("without a directory: error %v, stored %v, current %s", err, p.Stored(), p.Current())
	}
	if err := errors.Join(os.Remove(dir), os.Mkdir(dir, 0o700), p.Update(list)); err != nil {
		t.Fatal(err)
	}
	if stored := listPool(t, p.cfg.Path, "join:1").Stored(); !slices.Equal(stored, list) {
		t.Errorf("the file has %v", stored)
	}
}

func TestOnlyASearchGoesToTheVIP(t *testing.T) {
	gone, vip := newServer(t, named("gone")), newServer(t, named("vip"))
	p := newPool(t, patient(), gone)
	gone.Close()
	if err := p.Learn([]string{gone.addr}, vip.addr); err != nil {
		t.Fatal(err)
	}
	transport := p.NewTransport()
	defer transport.CloseIdleConnections()
	send := func(ctx context.Context) error {
		req, _ := http.NewRequestWithContext(ctx, http.MethodGet, "https://"+Host, nil)
		resp, err := transport.RoundTrip(req)
		if err == nil {
			drain(resp)
		}
		return err
	}
	if err := send(WithSearch(t.Context(), nil)); err != nil {
		t.Errorf("the search: %v", err)
	}
	if err := send(t.Context()); !errors.Is(err, ErrNoServer) || vip.hits.Load() != 1 {
		t.Errorf("another request: %v, and the VIP has got %d", err, vip.hits.Load())
	}
}

// A test server on the agent's machine refuses an agent that names another epoch.
func TestSearchLeavesAServerOfAnotherHistory(t *testing.T) {
	refusing := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get(wire.HeaderKnownEpoch) != "" {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	})
	listed, local := newServer(t, refusing), newServer(t, refusing)
	p := newPool(t, patient(), listed)
	transport := p.NewTransport()
	defer transport.CloseIdleConnections()
	search := func() bool {
		req, _ := http.NewRequestWithContext(WithSearch(t.Context(), []string{local.addr}), http.MethodGet, "https://"+Host, nil)
		req.Header.Set(wire.HeaderKnownEpoch, "0")
		resp, err := transport.RoundTrip(req)
		if err != nil {
			return false
		}
		defer drain(resp)
		return resp.StatusCode == http.StatusOK
	}
	if !search() {
		t.Error("a listed server was asked about its history")
	}
	listed.Close()
	if search() || local.hits.Load() == 0 || p.Current() != listed.addr {
		t.Errorf("the local server has got %d requests, and the agent uses %s", local.hits.Load(), p.Current())
	}
}
