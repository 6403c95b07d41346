package images

import (
	"archive/tar"
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/imported"
	"github.com/shepherd-project/shepherd/cluster/backup/internal/restic"
	"github.com/shepherd-project/shepherd/cluster/backup/internal/vault"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// agent has at most one image. A real one needs root, and the restore of a whole cluster tests it.
type agent struct {
	id    imported.ID
	blobs []byte
	// isShort makes it use the next archive only to make space.
	isShort bool
}

func agentWith(t *testing.T, name, layer string) *agent {
	digest := func(content string) string { return fmt.Sprintf("sha256:%x", sha256.Sum256([]byte(content))) }
	config := `{"rootfs":{"diff_ids":["` + digest(layer) + `"]}}`
	manifest := `{"config":{"digest":"` + digest(config) + `"}}`
	var blobs bytes.Buffer
	w := tar.NewWriter(&blobs)
	for _, blob := range []string{manifest, config, layer} {
		must(t, w.WriteHeader(&tar.Header{Name: imported.BlobPath(digest(blob)), Size: int64(len(blob))}))
		_, err := io.WriteString(w, blob)
		must(t, err)
	}
	must(t, w.Close())
	return &agent{id: imported.ID{Name: name, Digest: digest(manifest)}, blobs: blobs.Bytes()}
}

type agents map[string]*agent

func (all agents) RoundTrip(r *http.Request) (*http.Response, error) {
	a, w := all[r.URL.Host], httptest.NewRecorder()
	var err error
	switch {
	case a == nil:
		return nil, errors.New("it is down")
	case r.URL.Path == wire.PathImages && a.isShort:
		a.isShort = false
		w.WriteHeader(http.StatusTooManyRequests)
	case r.URL.Path == wire.PathImages:
		a.blobs, err = io.ReadAll(r.Body)
		w.Body.WriteString("{}")
	case r.URL.Path == imported.PathBlobs:
		w.Body.Write(a.blobs)
	case a.id.Name == "":
		w.Body.WriteString("[]")
	default:
		err = json.NewEncoder(w).Encode([]imported.Held{{ID: a.id}})
	}
	return w.Result(), err
}

func (all agents) keeper(dir string) Keeper {
	k := Keeper{Cluster: "c", Agents: all, Passphrase: "shepherd-" + strings.Repeat("A", 26), Store: vault.Dir{Path: dir, Admit: func(context.Context, int64) error { return nil }}}
	for name := range all {
		k.Nodes = append(k.Nodes, Node{Name: name, Architecture: "amd64", Ready: true})
	}
	return k
}

func roundAt(hour int) Round {
	return Round{Now: start.Add(time.Duration(hour) * time.Hour), Retention: time.Hour, Allow: func(context.Context) error { return nil }}
}

func TestNodeThatHasMadeSpaceGetsTheArchiveAgain(t *testing.T) {
	web, short := agentWith(t, "web:1", "the site"), &agent{isShort: true}
	var want bytes.Buffer
	must(t, imported.Pack(&want, bytes.NewReader(web.blobs), web.id))
	must(t, agents{"a": web, "b": short}.keeper(t.TempDir()).Copy(t.Context(), imported.Copy{Name: "web:1", Digest: web.id.Digest, To: "b"}))
	if !bytes.Equal(short.blobs, want.Bytes()) {
		t.Error("the node did not get the archive")
	}
}

func TestImagesComeBackFromTheTargetAlone(t *testing.T) {
	testenv.Long(t)
	program := testenv.Fetched(t, "restic")
	t.Setenv("PATH", filepath.Dir(program))
	dir, ctx := t.TempDir(), t.Context()
	web, liar := agentWith(t, "web:1", "the site"), agentWith(t, "web:1", "something else")
	liar.id = web.id
	old := agents{"a": liar, "b": web, "c": nil}.keeper(dir)
	warnings, err := old.Save(ctx, roundAt(0))
	if want := []string{"the images of node c are unknown: it is down"}; err != nil || !slices.Equal(warnings, want) {
		t.Fatalf("Save = %q, %v; want %q", warnings, err, want)
	}
	if list := old.List(ctx); !slices.Equal(list.Problems, warnings) || !slices.Equal(list.NodeProblems, warnings) {
		t.Errorf("list = %+v, want only the problem of node c", list)
	}
	var want bytes.Buffer
	must(t, imported.Pack(&want, bytes.NewReader(web.blobs), web.id))

	plain := exec.Command(program, "--no-cache", "-r", dir+"/images/c/restic", "dump", "--tag", "web:1", "latest", archiveName)
	plain.Env = []string{"RESTIC_PASSWORD=" + old.Passphrase}
	if got, err := plain.Output(); err != nil || !bytes.Equal(got, want.Bytes()) {
		t.Errorf("plain restic returns %d bytes and %v, want the archive", len(got), err)
	}

	blank := &agent{}
	restored := agents{"n": blank}.keeper(dir)
	list := restored.List(ctx)
	if len(list.Images) != 1 || list.Problems != nil || !slices.Equal(list.Images[0].SavedFrom, []string{"a", "b"}) || list.Images[0].Nodes != nil {
		t.Fatalf("list = %+v, want one image that only the backup has", list)
	}
	must(t, restored.Copy(ctx, imported.Copy{Name: "web:1", Digest: web.id.Digest, To: "n"}))
	if !bytes.Equal(blank.blobs, want.Bytes()) {
		t.Error("the node did not get the archive")
	}

	must(t, os.RemoveAll(dir+"/images/c/catalog"))
	for _, hour := range []int{1, 3} {
		if snapshots, err := os.ReadDir(dir + "/images/c/restic/snapshots"); len(snapshots) == 0 {
			t.Errorf("without its catalog, the image is gone before hour %d: %v", hour, err)
		}
		warnings, err := restored.Save(ctx, roundAt(hour))
		if must(t, err); warnings != nil {
			t.Errorf("warnings = %q", warnings)
		}
	}
	if packs, err := filepath.Glob(dir + "/images/c/restic/data/*/*"); err != nil || len(packs) > 0 {
		t.Errorf("after the retention, the repository has %v, %v", packs, err)
	}
	if err := restored.Copy(ctx, imported.Copy{Name: "web:1", Digest: web.id.Digest, To: "n"}); err == nil || !strings.Contains(err.Error(), "in no backup") {
		t.Errorf("copy of an expired image: %v", err)
	}
}

func TestANewPassphraseGetsANewRepository(t *testing.T) {
	testenv.Long(t)
	t.Setenv("PATH", filepath.Dir(testenv.Fetched(t, "restic")))
	dir, ctx := t.TempDir(), t.Context()
	gone, stays, added := agentWith(t, "gone:1", "1"), agentWith(t, "stays:1", "2"), agentWith(t, "added:1", "3")
	keeper := func(nodes agents, isChanged bool) Keeper {
		k := nodes.keeper(dir)
		if isChanged {
			k.Passphrase, k.Earlier = "shepherd-"+strings.Repeat("B", 26), []string{k.Passphrase}
		}
		return k
	}
	want := func(isChanged bool, names ...string) {
		t.Helper()
		list := keeper(agents{}, isChanged).List(ctx)
		var got []string
		for _, image := range list.Images {
			got = append(got, image.Name)
		}
		if !slices.Equal(got, names) || list.Problems != nil {
			t.Errorf("with the new passphrase %v: %q and %q, want %q", isChanged, got, list.Problems, names)
		}
	}
	_, err := keeper(agents{"a": gone, "b": stays}, false).Save(ctx, roundAt(0))
	must(t, err)
	later := keeper(agents{"a": added, "b": stays}, true)
	_, err = later.Save(ctx, roundAt(1))
	must(t, err)
	want(false, "gone:1", "stays:1")
	want(true, "added:1", "gone:1", "stays:1")
	must(t, keeper(agents{"n": {}}, true).Copy(ctx, imported.Copy{Name: "gone:1", Digest: gone.id.Digest, To: "n"}))

	_, err = later.Save(ctx, roundAt(3))
	must(t, err)
	want(false)
	must(t, os.RemoveAll(dir+"/images/c"))
	want(true, "added:1", "stays:1")
}

func TestImagesNeedResticOnlyIfThereAreAny(t *testing.T) {
	t.Setenv("PATH", t.TempDir())
	dir := t.TempDir()
	_, err := agents{"a": {}}.keeper(dir).Save(t.Context(), roundAt(0))
	if written, _ := os.ReadDir(dir); err != nil || len(written) > 0 {
		t.Errorf("without images: %v, and the target has %v", err, written)
	}
	web, blank := agentWith(t, "web:1", "the site"), &agent{}
	k := agents{"a": web, "b": blank}.keeper(dir)
	if _, err := k.Save(t.Context(), roundAt(0)); !errors.Is(err, restic.ErrMissing) {
		t.Errorf("with an image: %v, want ErrMissing", err)
	}
	k.Store = nil
	must(t, k.Copy(t.Context(), imported.Copy{Name: "web:1", Digest: web.id.Digest, To: "b"}))
	if !bytes.Contains(blank.blobs, []byte("manifest.json")) {
		t.Error("the node did not get the archive from its peer")
	}
}
