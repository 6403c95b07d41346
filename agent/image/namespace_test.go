package image

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"mime/multipart"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/host/diskspace"
	"github.com/shepherd-project/shepherd/agent/image/imageformat"
	"github.com/shepherd-project/shepherd/api/wire/imported"
)

// contentOf returns an image as a client reads it.
func contentOf(t *testing.T, layers ...[]byte) imported.Content {
	t.Helper()
	archive, err := imageformat.OpenArchive(t.Context(), bytes.NewReader(dockerTar(t, "web:1", imageOf(t, layers...))))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := archive.Close(); err != nil {
			t.Error(err)
		}
	})
	images, err := archive.Images("amd64")
	if err != nil {
		t.Fatal(err)
	}
	return images[0]
}

func buildOf(namespace string, c imported.Content) string {
	return imported.Prefix(namespace) + "web@" + c.Digest
}

// receive sends an image without its first layers.
func receive(t *testing.T, s *Store, namespace string, c imported.Content, without int, builds ...string) error {
	t.Helper()
	return receiveWith(t.Context(), t, s, namespace, c, without, builds...)
}

func receiveWith(ctx context.Context, t *testing.T, s *Store, namespace string, c imported.Content, without int, builds ...string) error {
	t.Helper()
	var body bytes.Buffer
	parts := multipart.NewWriter(&body)
	var err error
	for digest, blob := range c.Metadata {
		err = errors.Join(err, imported.WritePart(parts, imported.PartMetadata, digest, bytes.NewReader(blob)))
	}
	for _, layer := range c.Layers[without:] {
		file, openErr := layer.Open()
		if openErr != nil {
			t.Fatal(openErr)
		}
		err = errors.Join(err, imported.WritePart(parts, imported.PartLayer, layer.DiffID, file), file.Close())
	}
	if err := errors.Join(err, parts.Close()); err != nil {
		t.Fatal(err)
	}
	delivery := imported.Delivery{Build: buildOf(namespace, c), Access: imported.Access{Builds: builds}}
	_, err = s.Receive(ctx, delivery, multipart.NewReader(&body, parts.Boundary()))
	return err
}

func TestDigestGivesNoLayerOfAnotherNamespace(t *testing.T) {
	requireRoot(t)
	s := newStore(t)
	private, public := tarOf(t, file("key", "private")), tarOf(t, file("base", "public"))
	first, second := contentOf(t, private), contentOf(t, private, tarOf(t, file("version", "2")))
	mustImport(t, s, dockerTar(t, "base:1", imageOf(t, public)))
	if err := receive(t, s, "shop", first, 0); err != nil {
		t.Fatal(err)
	}
	before := contents(t, s)
	// Without the first build in its catalog, "shop" is a later namespace of that name.
	for _, namespace := range []string{"other", "shop"} {
		for _, c := range []imported.Content{first, second} {
			if err := receive(t, s, namespace, c, 1); !errors.Is(err, ErrArchive) || contents(t, s) != before {
				t.Errorf("%s has named a layer without sending it: %v", namespace, err)
			}
		}
	}
	onBase := contentOf(t, public, tarOf(t, file("app", "1")))
	query := imported.LayerQuery{Layers: []string{first.Layers[0].DiffID, onBase.Layers[0].DiffID}}
	if found, err := s.UsableLayers(query); err != nil || len(found) != 1 || found[query.Layers[1]].Name != "docker.io/library/base:1" {
		t.Errorf("another namespace sees %v, %v", found, err)
	}
	err := errors.Join(
		receive(t, s, "shop", second, 1, buildOf("shop", first)), receive(t, s, "other", onBase, 1), receive(t, s, "other", first, 0))
	if err != nil {
		t.Errorf("a layer of the namespace, a public one, or one that was sent: %v", err)
	}
	first.Layers[0].Open = second.Layers[1].Open
	if err := receive(t, s, "third", first, 0); !errors.Is(err, ErrDigest) {
		t.Errorf("other bytes under a layer's digest: %v", err)
	}
}

func TestBuildsServeOnlyTheirNamespace(t *testing.T) {
	requireRoot(t)
	s := newStore(t)
	one, two := contentOf(t, tarOf(t, file("version", "1"))), contentOf(t, tarOf(t, file("version", "2")))
	if err := errors.Join(receive(t, s, "shop", one, 0), receive(t, s, "shop", two, 0)); err != nil {
		t.Fatal(err)
	}
	for _, ref := range []string{buildOf("shop", one), "cluster.local/shop/web:1", "Cluster.Local:443/shop/web:1", "cluster.local./shop/web"} {
		for _, policy := range []PullPolicy{PullAlways, PullIfNotPresent} {
			_, err := s.Ensure(t.Context(), Request{Ref: ref, Policy: policy, Namespace: "shop"})
			if err == nil || !strings.Contains(err.Error(), "no registry has") {
				t.Errorf("%s with the policy %s: %v", ref, policy, err)
			}
		}
	}
	use := BuildUse{Namespace: "shop", Workload: "w", Ref: "cluster.local/shop/web:1"}
	if _, err := s.LastBuild(use, ""); !errors.Is(err, ErrNotPresent) {
		t.Errorf("a tag that no server has resolved: %v", err)
	}
	for _, c := range []imported.Content{one, two, one} {
		if _, err := s.UseBuild(use, buildOf("shop", c)); err != nil {
			t.Fatal(err)
		}
		if img, err := s.LastBuild(use, ""); err != nil || img.Digest != c.Digest {
			t.Errorf("without a server, the workload gets %+v, %v", img, err)
		}
	}
	use.Namespace = "other"
	_, byName := s.UseBuild(use, buildOf("shop", one))
	_, last := s.LastBuild(use, one.Digest)
	if !errors.Is(byName, ErrNotPresent) || !errors.Is(last, ErrNotPresent) {
		t.Errorf("another namespace: %v, %v", byName, last)
	}
	_, err := s.Import(t.Context(), bytes.NewReader(dockerTar(t, "cluster.local/shop/web:1", imageOf(t))))
	if !errors.Is(err, ErrInvalidReference) {
		t.Errorf("an administrator's archive with a namespace's tag: %v", err)
	}
}

func TestBuildReturnsFromABackup(t *testing.T) {
	requireRoot(t)
	from, to := newStore(t), newStore(t)
	c := contentOf(t, tarOf(t, file("key", "private")))
	if err := receive(t, from, "shop", c, 0); err != nil {
		t.Fatal(err)
	}
	use := BuildUse{Namespace: "shop", Workload: "w", Ref: "cluster.local/shop/web:1"}
	_, useErr := from.UseBuild(use, buildOf("shop", c))
	held, err := from.Imported()
	if err := errors.Join(useErr, err); err != nil || len(held) != 1 {
		t.Fatalf("the node lists %v, %v", held, err)
	}
	var blobs, archive bytes.Buffer
	if err := errors.Join(from.Export(&blobs, held[0].Name, held[0].Digest), imported.Pack(&archive, &blobs, held[0].ID)); err != nil {
		t.Fatal(err)
	}
	mustImport(t, to, archive.Bytes())
	if _, err := to.UseBuild(use, buildOf("shop", c)); err != nil {
		t.Error(err)
	}
	if err := receive(t, to, "other", c, 1); !errors.Is(err, ErrArchive) {
		t.Errorf("the restored layer serves another namespace: %v", err)
	}
}

func TestNamespaceCannotFillTheDisk(t *testing.T) {
	requireRoot(t)
	disk := t.TempDir()
	if err := unix.Mount("tmpfs", disk, "tmpfs", 0, "size=40m,nr_inodes=2000"); err != nil {
		t.Fatal(os.NewSyscallError("mount", err))
	}
	defer func() {
		if err := unix.Unmount(disk, unix.MNT_DETACH); err != nil {
			t.Error(err)
		}
	}()
	s, err := Open(filepath.Join(disk, "images"))
	if err != nil {
		t.Fatal(err)
	}
	sized := func(name string, megabytes int) []byte {
		return tarOf(t, file(name, strings.Repeat("0", megabytes<<20)))
	}
	base := contentOf(t, sized("base", 3))
	if err := receive(t, s, "shop", base, 0); err != nil {
		t.Fatal(err)
	}
	var files []entry
	for i := range 210 {
		files = append(files, file(fmt.Sprint(i), ""))
	}
	before, second := contents(t, s), contentOf(t, sized("second", 2))
	for name, c := range map[string]imported.Content{
		"a layer larger than the disk": contentOf(t, sized("zeros", 50)), "a second image": second,
		"many files": contentOf(t, tarOf(t, files...)),
	} {
		if err := receive(t, s, "shop", c, 0); !errors.Is(err, ErrQuota) || contents(t, s) != before {
			t.Errorf("%s: %v", name, err)
		}
	}
	elsewhere := newStore(t)
	if err := receive(t, elsewhere, "shop", second, 0); err != nil {
		t.Fatal(err)
	}
	request := copyFrom(elsewhere, buildOf("shop", second), second.Digest, nil)
	request.Namespace = "shop"
	if _, err := s.Copy(t.Context(), request); !errors.Is(err, ErrQuota) {
		t.Errorf("a copy from a node with a larger disk: %v", err)
	}
	next := contentOf(t, sized("base", 3), tarOf(t, file("version", "2")))
	if err := errors.Join(receive(t, s, "shop", next, 0, buildOf("shop", base)), receive(t, s, "other", second, 0)); err != nil {
		t.Errorf("a shared layer counts once, and another namespace has its own quota: %v", err)
	}
	names := []string{buildOf("shop", base), buildOf("shop", next)}
	if removed, err := s.RemoveImports(names); err != nil || !slices.Equal(removed, names) {
		t.Fatalf("removed %v, %v", removed, err)
	}
	if _, err := s.Copy(t.Context(), request); err != nil {
		t.Errorf("after a removal: %v", err)
	}
	checkUnusedBuildsGiveWay(t, s, sized)
	checkSecondCopiesAreBounded(t, s, sized)
}

// checkSecondCopiesAreBounded takes a store with a quota of about 4 MB. Each copy becomes unused, and nothing erases it.
func checkSecondCopiesAreBounded(t *testing.T, s *Store, sized func(name string, megabytes int) []byte) {
	const most = 8 // twice the quota
	for held := range most + 1 {
		c := contentOf(t, sized(fmt.Sprint("copy ", held), 1))
		err := receiveWith(Unasked(t.Context()), t, s, "copies", c, 0)
		if errors.Is(err, ErrQuota) && held >= most/2 {
			return
		}
		if err = errors.Join(err, s.SetUses(map[string]imported.Use{buildOf("copies", c): imported.Unused})); err != nil {
			t.Fatalf("beside %d MB of unused copies: %v", held, err)
		}
	}
	t.Errorf("the namespace has more than %d MB of second copies", most)
}

// checkUnusedBuildsGiveWay takes a store with a quota of about 4 MB.
func checkUnusedBuildsGiveWay(t *testing.T, s *Store, sized func(name string, megabytes int) []byte) {
	uses, builds := map[string]imported.Use{}, map[string]string{}
	for i, name := range []string{"weekly", "old", "recent"} { // the first ran longest ago
		c := contentOf(t, sized(name, 1))
		builds[name] = buildOf("team", c)
		uses[builds[name]] = imported.Unused
		ran := time.Now().Add(time.Duration(i-10) * time.Hour)
		if err := errors.Join(receive(t, s, "team", c, 0), os.Chtimes(s.blobPath(c.Manifest), ran, ran)); err != nil {
			t.Fatal(err)
		}
	}
	uses[builds["weekly"]] = imported.Kept
	if err := s.SetUses(uses); err != nil {
		t.Fatal(err)
	}
	want := func(when, names string) {
		t.Helper()
		for name, build := range builds {
			if _, err := s.Lookup(build); (err == nil) != strings.Contains(names, name) {
				t.Errorf("%s, the node must have %s: %s: %v", when, names, name, err)
			}
		}
	}
	if err := receive(t, s, "team", contentOf(t, sized("large", 3)), 0); !errors.Is(err, ErrQuota) {
		t.Errorf("an image that fits only without one in use: %v", err)
	}
	want("after a refusal", "weekly old recent")
	for ref := range s.confirmed.at { // no server has repeated its word, so a CronJob may name them by now
		s.confirmed.at[ref] = time.Now().Add(-unusedTrust)
	}
	if err := receive(t, s, "team", contentOf(t, sized("new", 1)), 0); !errors.Is(err, ErrQuota) {
		t.Errorf("an image that fits only without one that was unused long ago: %v", err)
	}
	want("after an old word", "weekly old recent")
	second := contentOf(t, sized("second copy", 1))
	if err := errors.Join(s.SetUses(uses), receiveWith(Unasked(t.Context()), t, s, "team", second, 0)); err != nil {
		t.Errorf("a second copy beside unused builds: %v", err)
	}
	want("after a second copy", "weekly old recent")
	if _, err := s.RemoveImports([]string{buildOf("team", second)}); err != nil {
		t.Fatal(err)
	}
	if err := receive(t, s, "team", contentOf(t, sized("new", 1)), 0); err != nil {
		t.Fatal(err)
	}
	want("at the quota", "weekly recent")

	needed := Needed{Layers: func() ([]string, error) { return nil, nil }}
	unused, err := s.Unused(t.Context(), needed)
	if err == nil {
		_, err = s.Collect(t.Context(), needed, append(unused, diskspace.Kept{Name: builds["weekly"]}))
	}
	if err != nil {
		t.Fatal(err)
	}
	want("on a full disk", "weekly")
}

func TestQuotaOfAFullDisk(t *testing.T) {
	for _, c := range []struct{ free, used, want int64 }{{900, 0, 100}, {150, 0, 50}, {100, 50, 50}, {40, 0, 0}} {
		if got := quotaOf(1000, c.free, 50, c.used); got != c.want {
			t.Errorf("%+v: got %d", c, got)
		}
	}
}
