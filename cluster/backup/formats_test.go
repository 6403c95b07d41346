package backup

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/imported"
	"github.com/shepherd-project/shepherd/cluster/consensus"
	"github.com/shepherd-project/shepherd/cluster/join"
	"github.com/shepherd-project/shepherd/cluster/pki"
	"github.com/shepherd-project/shepherd/cluster/seal"
	"github.com/shepherd-project/shepherd/cluster/simnet"
	"github.com/shepherd-project/shepherd/cluster/storage"
	"github.com/shepherd-project/shepherd/fsm"
)

// What lies in testdata was written by builds whose data must stay
// readable; testdata/README.md says how. Never write it anew: add a later one.

// build is the fixtures of one of them.
type build struct {
	dir  string
	made time.Time
}

func eachBuild(t *testing.T, test func(*testing.T, build)) {
	for commit, b := range map[string]build{
		"e52953c":  {"testdata", time.Date(2026, 12, 17, 20, 10, 0, 0, time.UTC)},
		"1904a6e":  {"testdata/1904a6e", time.Date(2026, 12, 25, 5, 5, 0, 0, time.UTC)},
		"0960cd4":  {"testdata/0960cd4", time.Date(2026, 12, 25, 23, 55, 0, 0, time.UTC)},
		"dff4bdf3": {"testdata/dff4bdf3", time.Date(2026, 12, 29, 10, 40, 0, 0, time.UTC)},
		"32fe96f0": {"testdata/32fe96f0", time.Date(2026, 12, 31, 19, 30, 0, 0, time.UTC)},
		"d52e2aa6": {"testdata/d52e2aa6", time.Date(2027, 1, 1, 18, 45, 0, 0, time.UTC)},
		"64c1f127": {"testdata/64c1f127", time.Date(2027, 1, 2, 16, 40, 0, 0, time.UTC)},
		"9d53dcef": {"testdata/9d53dcef", time.Date(2027, 1, 3, 18, 20, 0, 0, time.UTC)},
		"61c4a640": {"testdata/61c4a640", time.Date(2027, 1, 4, 20, 50, 0, 0, time.UTC)},
		"73b41a87": {"testdata/73b41a87", time.Date(2027, 1, 5, 14, 20, 0, 0, time.UTC)},
		"42360354": {"testdata/42360354", time.Date(2027, 1, 9, 14, 20, 0, 0, time.UTC)},
	} {
		t.Run(commit, func(t *testing.T) { test(t, b) })
	}
}

// unpackServer returns a copy of the data directory.
func unpackServer(t *testing.T, from build) string {
	t.Helper()
	return filepath.Join(unpackFixture(t, filepath.Join(from.dir, "data-directory.tar.gz")), "one")
}

// unpackFixture returns a new directory with the content of an archive.
func unpackFixture(t *testing.T, archive string) string {
	t.Helper()
	f, err := os.Open(archive)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	plain, err := gzip.NewReader(f)
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	for in := tar.NewReader(plain); ; {
		h, err := in.Next()
		if errors.Is(err, io.EOF) {
			return dir
		}
		if err != nil {
			t.Fatal(err)
		}
		path := filepath.Join(dir, h.Name)
		if h.Typeflag == tar.TypeDir {
			err = os.MkdirAll(path, 0o700)
		} else {
			var content []byte
			if content, err = io.ReadAll(in); err == nil {
				err = os.WriteFile(path, content, 0o600)
			}
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}

// checkSecret sees that a Secret holds its word, or is not there for "".
func checkSecret(t *testing.T, view *fsm.View, name, word string) {
	t.Helper()
	o := view.Get(fsm.Key{Resource: "secrets", Namespace: "default", Name: name})
	switch {
	case word == "" && o != nil:
		t.Errorf("Secret %s is there already", name)
	case word != "" && (o == nil || !bytes.Contains(o.Data, []byte(word))):
		t.Errorf("Secret %s is lost, or its content: %+v", name, o)
	}
}

// TestDataDirectoryOfAnEarlierBuild starts a server on it: what the log and the
// snapshot hold is there, its keys open them, and its tokens still let machines in.
func TestDataDirectoryOfAnEarlierBuild(t *testing.T) { eachBuild(t, checkDataDirectory) }

func checkDataDirectory(t *testing.T, from build) {
	dir := unpackServer(t, from)
	synctest.Test(t, func(t *testing.T) {
		h, err := join.OpenHome(dir)
		if err != nil {
			t.Fatal(err)
		}
		defer h.Close()
		if h.Name() != "one" || !h.HasLog() || !h.CA.CanIssue() || h.Keys.Keys().Len() != 1 || h.Server.Leaf() == nil || h.Admin.Leaf() == nil {
			t.Errorf("server %q, %d keys", h.Name(), h.Keys.Keys().Len())
		}
		view := replayedView(t, h, dir)
		checkSecret(t, view, "before", "written-before-the-snapshot")
		checkSecret(t, view, "after", "written-after-the-snapshot")
		pods := 0
		for object := range view.List("pods", "default") {
			if strings.HasPrefix(object.Key.Name, "web-") {
				pods++
			}
		}
		if pods != 2 {
			t.Errorf("%d pods", pods)
		}
		for _, role := range []pki.Role{pki.RoleServer, pki.RoleAgent} {
			text, err := os.ReadFile(join.TokenPath(dir, role))
			if err != nil {
				t.Fatal(err)
			}
			token, err := pki.ParseToken(string(text))
			if err == nil {
				err = join.CheckToken(view, token, from.made)
			}
			if err != nil {
				t.Errorf("the token for a further %s: %v", role, err)
			}
		}
	})
}

// replayedView runs a lone server on its directory, and returns the state that it then has.
func replayedView(t *testing.T, h *join.Home, dir string) *fsm.View {
	network := simnet.New(1)
	cfg := consensus.DefaultConfig()
	cfg.ID, cfg.Name, cfg.Address, cfg.DataDir = h.ID(), h.Name(), h.Address(), dir
	cfg.Store, cfg.Keys = fsm.New(fsm.DefaultConfig()), h.Keys
	cfg.Transport = consensus.NewTransport(network.RaftLayer(h.ID(), h.Address()), cfg.Timing.Transport, hclog.NewNullLogger())
	cfg.LinkListener = network.Listen("link", h.Address())
	cfg.DialLink = func(ctx context.Context, to string) (net.Conn, error) {
		return network.Dial(ctx, "link", h.Address(), to)
	}
	cfg.Handler = func(context.Context, *wire.Request) *wire.Response { return &wire.Response{Status: 404} }
	n, err := consensus.New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer n.Shutdown(context.Background())
	if err := n.ReadIndex(t.Context()); err != nil {
		t.Fatal(err)
	}
	return cfg.Store.View()
}

// TestCrashedDirectoryOfAnEarlierBuild starts a server that was killed after it had replaced its CA.
// Its entries are in the journal alone.
func TestCrashedDirectoryOfAnEarlierBuild(t *testing.T) {
	dir := filepath.Join(unpackFixture(t, "testdata/42360354/crashed-directory.tar.gz"), "crashed")
	synctest.Test(t, func(t *testing.T) {
		h, err := join.OpenHome(dir)
		if err != nil {
			t.Fatal(err)
		}
		defer h.Close()
		if h.CA.Replacements() != 1 || !h.CA.CanIssue() || !h.CA.IsIssuerOf(h.Server.Leaf()) {
			t.Errorf("the CA was replaced %d times, and the server has a certificate of %s", h.CA.Replacements(), h.Server.Leaf().Issuer)
		}
		view := replayedView(t, h, dir)
		checkSecret(t, view, "before", "written-under-the-first-ca")
		checkSecret(t, view, "after", "written-before-the-crash")
	})
}

// TestPeriodsAndImportsOfAnEarlierBuild reads the records that lie beside the API's objects.
func TestPeriodsAndImportsOfAnEarlierBuild(t *testing.T) {
	b, err := Open("testdata/42360354/saved.backup", []byte("the passphrase of 42360354"))
	if err != nil {
		t.Fatal(err)
	}
	view := b.Store.View()
	p, err := readPolicy(view)
	if err != nil {
		t.Fatal(err)
	}
	if got := p.keep.String(); got != "28,14d,8w" || !p.passphraseSaved(view) {
		t.Errorf("the schedule keeps %s, and its passphrase is saved: %t", got, p.passphraseSaved(view))
	}
	stored := view.Get(fsm.Key{Resource: imported.Resource, Name: "shop"})
	if stored == nil {
		t.Fatal("the namespace has no imported images")
	}
	catalog, err := imported.DecodeCatalog(stored.Data)
	if _, found := catalog.Find(imported.ParseName("cluster.local/shop/idle:1")); !found || err != nil {
		t.Errorf("the namespace has the images %+v: %v", catalog, err)
	}
}

// TestSnapshotOfAnEarlierBuild reads the snapshot alone.
func TestSnapshotOfAnEarlierBuild(t *testing.T) { eachBuild(t, checkSnapshot) }

func checkSnapshot(t *testing.T, from build) {
	dir := unpackServer(t, from)
	h, err := join.OpenHome(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer h.Close()
	cfg := storage.DefaultConfig()
	cfg.DataDir = dir
	files, err := storage.Open(&cfg, h.ID(), hclog.NewNullLogger())
	if err != nil {
		t.Fatal(err)
	}
	defer files.Close()
	list, err := files.Snapshots.List()
	if err != nil || len(list) != 1 {
		t.Fatalf("%d snapshots, %v", len(list), err)
	}
	_, sealed, err := files.Snapshots.Open(list[0].ID)
	if err != nil {
		t.Fatal(err)
	}
	defer sealed.Close()
	plain, err := seal.NewReader(sealed, h.Keys.Get)
	if err != nil {
		t.Fatal(err)
	}
	store := fsm.New(fsm.DefaultConfig())
	if err := store.Restore(io.NopCloser(plain)); err != nil {
		t.Fatal(err)
	}
	checkSecret(t, store.View(), "before", "written-before-the-snapshot")
	checkSecret(t, store.View(), "after", "")
}

// TestBackupOfAnEarlierBuild opens the backup and restores it.
//
//gate:norace it is sequential
func TestBackupOfAnEarlierBuild(t *testing.T) { eachBuild(t, checkBackup) }

func checkBackup(t *testing.T, from build) {
	p, err := LoadPassphrase(filepath.Join(from.dir, "passphrase"))
	if err != nil {
		t.Fatal(err)
	}
	b, err := p.Open(filepath.Join(from.dir, "saved.backup"))
	if err != nil {
		t.Fatal(err)
	}
	if len(b.Servers) != 1 || b.Servers[0].Name != "one" || !b.CA.CanIssue() {
		t.Errorf("servers %v", b.Servers)
	}
	checkSecret(t, b.Store.View(), "before", "written-before-the-snapshot")
	checkSecret(t, b.Store.View(), "after", "written-after-the-snapshot")
	dir := t.TempDir()
	if _, err := b.Restore(RestoreConfig{DataDir: dir, Name: "two", Address: "127.0.0.1:1", Now: from.made}); err != nil {
		t.Fatal(err)
	}
	h, err := join.OpenHome(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer h.Close()
	if h.CA.ClusterID() != b.Header.ClusterID || !h.HasLog() {
		t.Errorf("cluster %s was restored as %s", b.Header.ClusterID, h.CA.ClusterID())
	}
}
