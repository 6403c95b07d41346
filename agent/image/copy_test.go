package image

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/google/go-containerregistry/pkg/authn"
	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/remote"

	"github.com/shepherd-project/shepherd/agent/host/diskspace"
	"github.com/shepherd-project/shepherd/agent/image/imageformat"
	"github.com/shepherd-project/shepherd/agent/image/internal/recipe"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// copyFrom is a request for an image of another store. change may alter each blob on its way.
func copyFrom(from *Store, ref, digest string, change func(blob string, data []byte) io.Reader) CopyRequest {
	return CopyRequest{Ref: ref, Digest: digest, Workload: "w", Grants: []string{wire.GrantPublic}, Blob: func(blob string) (io.ReadCloser, error) {
		var buf bytes.Buffer
		if err := from.SendBlob(&buf, ref, digest, blob); err != nil || change == nil {
			return io.NopCloser(&buf), err
		}
		return io.NopCloser(change(blob, buf.Bytes())), nil
	}}
}

func mustImport(t *testing.T, s *Store, archive []byte) *Image {
	t.Helper()
	images, err := s.Import(t.Context(), bytes.NewReader(archive))
	if err != nil {
		t.Fatal(err)
	}
	return images[0]
}

// sparseLayer has a file of 1 MB in the PAX format 0.1, which package tar reads but does not write.
func sparseLayer(t *testing.T) []byte {
	e := file("sparse", "data")
	e.pax = map[string]string{"GNU.spars_.size": "1000000", "GNU.spars_.numblocks": "1", "GNU.spars_.map": "4096,4"}
	return bytes.ReplaceAll(tarOf(t, e, file("after", "a")), []byte("GNU.spars_"), []byte("GNU.sparse"))
}

func TestCopyRebuildsEveryLayer(t *testing.T) {
	requireRoot(t)
	link := func(name, target string, typ byte) entry { return entry{name: name, link: target, typ: typ} }
	img := imageOf(t,
		tarOf(t, entry{name: "tmp", typ: tar.TypeDir, mode: 0o1777}, file("big", strings.Repeat("0123456789", 500_000)), file("empty", ""),
			link("hard", "big", tar.TypeLink), entry{name: "null", typ: tar.TypeChar}, file(strings.Repeat("long/", 60)+"name", "l")),
		append(tarOf(t, file("tmp/implied", "i"), file(".wh.big", "content of a whiteout"), file("d/.wh..wh..opq", "")), "trailing bytes"...),
		tarOf(t, file("twice", "first"), file("twice", "second"), file("later", "l")),
		tarOf(t, file("was/dir", "inside"), file("was", "now a file")),
		tarOf(t, dir("a"), dir("b"), link("to", "a", tar.TypeSymlink), file("to/f", "in a"), link("to", "b", tar.TypeSymlink), file("to/f", "in b")),
		sparseLayer(t))
	for format, archive := range map[string][]byte{"oci": layoutTar(t, "web:1", img), "docker": dockerTar(t, "web:1", img)} {
		from := newStore(t)
		want := mustImport(t, from, archive)
		inspected, err := imageformat.Inspect(t.Context(), bytes.NewReader(archive))
		if err != nil {
			t.Fatal(err)
		}
		images, err := inspected.Images("amd64")
		if err := errors.Join(err, inspected.Close()); err != nil || images[0].Names[0] != want.Ref || images[0].Manifest != want.Digest {
			t.Errorf("%s: Inspect returns %v, %v; want %s", format, images, err, want.Digest)
		}
		if info, err := os.Stat(from.recipePath("sha256:" + filepath.Base(want.Layers[len(want.Layers)-1]))); err != nil || info.Size() > 2000 {
			t.Errorf("%s: the recipe of a layer of 5 MB: %v, %v", format, info, err)
		}
		for range 2 { // a copy can be passed on
			to := newStore(t)
			if _, err := to.Copy(t.Context(), copyFrom(from, "web:1", want.Digest, nil)); err != nil {
				t.Fatalf("%s: %v", format, err)
			}
			if got, err := to.LookupFor("any", "web:1"); err != nil || got.Digest != want.Digest || len(got.Layers) != len(want.Layers) {
				t.Fatalf("%s: %+v, %v; want %+v", format, got, err, want)
			}
			from = to
		}
		_, err = collectUnused(t.Context(), from, diskspace.PulledImage, unused)
		if left, listErr := os.ReadDir(filepath.Join(from.cfg.Dir, "recipes")); err != nil || listErr != nil || len(left) > 0 {
			t.Errorf("%s: %d recipes outlive their layers: %v, %v", format, len(left), err, listErr)
		}
	}
}

func TestCopyVerifiesEveryBlob(t *testing.T) {
	requireRoot(t)
	from, to := newStore(t), newStore(t)
	want := mustImport(t, from, layoutTar(t, "web:1", imageOf(t, tarOf(t, file("a", "good")), tarOf(t, file("b", "good")))))
	other := mustImport(t, from, layoutTar(t, "other:1", imageOf(t, tarOf(t, file("a", "other")))))
	layer := func(img *Image, i int) string { return "sha256:" + filepath.Base(img.Layers[i]) }
	for _, victim := range []string{want.Digest, want.ID, layer(want, 1), layer(want, 0)} {
		for _, change := range []func([]byte) io.Reader{
			func(data []byte) io.Reader {
				return bytes.NewReader(append(bytes.ReplaceAll(data, []byte("good"), []byte("evil")), ' '))
			},
			func(data []byte) io.Reader { return bytes.NewReader(data[:len(data)-1]) },
			func(data []byte) io.Reader {
				return io.MultiReader(bytes.NewReader(data[:20]), iotest.ErrReader(errors.New("lost")))
			},
		} {
			_, err := to.Copy(t.Context(), copyFrom(from, "web:1", want.Digest, func(blob string, data []byte) io.Reader {
				if blob == victim {
					return change(data)
				}
				return bytes.NewReader(data)
			}))
			if listed, _ := to.List(); err == nil || len(listed) > 0 {
				t.Fatalf("a changed blob %s: %v, and the store has %v", victim, err, listed)
			}
		}
	}
	var asked []string
	_, err := to.Copy(t.Context(), copyFrom(from, "web:1", want.Digest, func(blob string, data []byte) io.Reader {
		asked = append(asked, blob)
		return bytes.NewReader(data)
	}))
	if err != nil || slices.Contains(asked, layer(want, 1)) {
		t.Errorf("%v after %v; the finished layer should have been kept", err, asked)
	}
	for _, c := range [][2]string{{want.Digest, layer(other, 0)}, {want.Digest, other.ID}, {other.Digest, other.Digest}, {"", want.ID}, {want.Digest, ""}} {
		if err := from.SendBlob(io.Discard, "web:1", c[0], c[1]); !errors.Is(err, ErrNotPresent) {
			t.Errorf("%v, which is no part of the image: %v", c, err)
		}
	}
}

func TestProvisionalCopyHasNoTag(t *testing.T) {
	requireRoot(t)
	from, to := newStore(t), newStore(t)
	want := mustImport(t, from, layoutTar(t, "web:1", imageOf(t, tarOf(t, file("a", "1")))))
	r := copyFrom(from, "web:1", want.Digest, nil)
	r.Provisional = true
	if _, err := to.Copy(t.Context(), r); err != nil {
		t.Fatal(err)
	}
	_, own := to.LookupWorkload("ns", "w", "web:1")
	_, others := to.LookupWorkload("ns", "x", "web:1")
	offers, err := to.Offers("web:1")
	if own != nil || !errors.Is(others, ErrNotPresent) || err != nil || len(offers) != 1 || !offers[0].Provisional || offers[0].Unsendable {
		t.Errorf("its workload: %v; another: %v; offers %+v, %v", own, others, offers, err)
	}
	mine := mustImport(t, to, layoutTar(t, "web:1", imageOf(t, tarOf(t, file("a", "2")))))
	if _, err := to.Copy(t.Context(), copyFrom(from, "web:1", want.Digest, nil)); err != nil {
		t.Fatal(err)
	}
	if got, err := to.Lookup("web:1"); err != nil || got.Digest != mine.Digest {
		t.Errorf("a copy has moved the node's tag: %v, %v", got, err)
	}
}

func TestImportAgainMakesAnOldImageSendable(t *testing.T) {
	requireRoot(t)
	s, archive := newStore(t), layoutTar(t, "web:1", imageOf(t, tarOf(t, file("a", "1"))))
	if err := os.Remove(s.recipePath("sha256:" + filepath.Base(mustImport(t, s, archive).Layers[0]))); err != nil {
		t.Fatal(err)
	}
	for _, unsendable := range []bool{true, false} {
		if offers, err := s.Offers("web:1"); err != nil || len(offers) != 1 || offers[0].Unsendable != unsendable {
			t.Errorf("%+v, %v", offers, err)
		}
		mustImport(t, s, archive)
	}
}

func TestPullsRecordWhoCouldPull(t *testing.T) {
	requireRoot(t)
	ref := privateRegistry(t)
	config := dockerConfig(Registry(ref), "alice", password)
	request := func(id string) Request {
		r := Request{Ref: ref, Policy: PullAlways, Namespace: "a"}
		if err := errors.Join(r.Keys.AddSecret([]byte(config), []string{id}), r.Keys.AddSecret([]byte(dockerConfig(Registry(ref)+"/team", "eve", "x")), []string{"wrong"})); err != nil {
			t.Fatal(err)
		}
		return r
	}
	grants := func(s *Store, r Request) []string {
		_, pullErr := s.Ensure(t.Context(), r)
		offers, err := s.Offers(r.Ref)
		if pullErr != nil || err != nil || len(offers) != 1 {
			t.Fatal(pullErr, offers, err)
		}
		return offers[0].Grants
	}
	s := newStore(t)
	grants(s, request("first"))
	if got := grants(s, request("second")); !slices.Equal(got, []string{"first", "second"}) {
		t.Errorf("grants %q", got)
	}
	if _, err := s.Ensure(t.Context(), Request{Ref: ref, Policy: PullAlways}); !errors.Is(err, ErrRefused) {
		t.Errorf("without credentials: %v", err)
	}
	with, _ := s.Cached(request("second"), nil, "")
	if without, _ := s.Cached(request("third"), nil, ""); with == nil || without != nil {
		t.Fatalf("cached with accepted credentials: %v; with others: %v", with, without)
	}

	// A node that knows the metadata of a private image cannot open it to all namespaces.
	_, err := s.Copy(t.Context(), copyFrom(s, ref, with.Digest, func(blob string, data []byte) io.Reader {
		if blob != with.Digest && blob != with.ID {
			data = nil
		}
		return bytes.NewReader(data)
	}))
	if _, lookupErr := s.LookupFor("b", ref); err == nil || !errors.Is(lookupErr, ErrNotYours) {
		t.Errorf("copy: %v; lookup: %v", err, lookupErr)
	}

	node := newStore(t)
	node.cfg.RegistryAuthFile = filepath.Join(t.TempDir(), "config.json")
	if err := os.WriteFile(node.cfg.RegistryAuthFile, []byte(config), 0o600); err != nil {
		t.Fatal(err)
	}
	got := grants(node, Request{Ref: ref})
	if ids, err := node.NodeCredentials(t.Context(), ref); err != nil || len(wire.MatchGrants(got, ids)) != 1 || len(wire.MatchGrants(got, nil)) != 0 {
		t.Errorf("grants %q, the node's credentials %q, %v", got, ids, err)
	}

	// A pod that names an index's digest gets the index too.
	index := mutate.AppendManifests(empty.Index, mutate.IndexAddendum{Add: mutate.AppendManifests(empty.Index, mutate.IndexAddendum{Add: imageOf(t, tarOf(t, file("a", "1")))})})
	tag, tagErr := name.NewTag(ref + "-multi")
	var digest v1.Hash
	if digest, err = index.Digest(); err != nil || tagErr != nil {
		t.Fatal(err, tagErr)
	}
	keys := keyring(t, config)
	if err := remote.WriteIndex(tag, index, remote.WithAuth(authn.FromConfig(keys.find(tag.Context())[0]))); err != nil {
		t.Fatal(err)
	}
	grants(node, Request{Ref: tag.String()})
	if _, err := node.Prune(func() ([]string, error) { return nil, nil }); err != nil {
		t.Fatal(err)
	}
	if _, err := newStore(t).Copy(t.Context(), copyFrom(node, tag.Context().Digest(digest.String()).String(), digest.String(), nil)); err != nil {
		t.Error(err)
	}
}

// FuzzRecipe: every layer that unpacks is rebuilt byte for byte, and no recipe makes Replay panic.
func FuzzRecipe(f *testing.F) {
	testenv.Root(f)
	addLayerSeeds(f)
	f.Fuzz(func(t *testing.T, data []byte) {
		dir, path, b := t.TempDir(), filepath.Join(t.TempDir(), "recipe"), testBudget(t, fuzzBudget)
		var damaged, rebuilt bytes.Buffer
		z := gzip.NewWriter(&damaged)
		_, writeErr := z.Write(data)
		recorder, err := recipe.Record(path, dir, b.write)
		if err := errors.Join(writeErr, z.Close(), err); err != nil {
			t.Fatal(err)
		}
		_ = recipe.Replay(io.Discard, &damaged, dir)
		diff, _, err := unpackLayer(bytes.NewReader(data), dir, b, recorder)
		if errors.Join(err, recorder.Close()) != nil {
			return
		}
		stored, err := os.ReadFile(path)
		if err := errors.Join(err, recipe.Replay(&rebuilt, bytes.NewReader(stored), dir)); err != nil || digestBytes(rebuilt.Bytes()) != diff {
			t.Errorf("the rebuilt layer differs: %v", err)
		}
	})
}
