package vault

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/api/volume/volumebackup"
	"github.com/shepherd-project/shepherd/cluster/backup/internal/bucket"
	"github.com/shepherd-project/shepherd/cluster/backup/internal/restic"
	"github.com/shepherd-project/shepherd/cluster/backup/internal/retention"
	"github.com/shepherd-project/shepherd/fsm"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

const passphrase = "shepherd-ABCDEFGHIJKLMNOPQRSTUVWXYZ"

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func allow(context.Context) error { return nil }

func newRepository(t *testing.T) (*Repository, Dir) {
	dir := Dir{Path: t.TempDir(), Admit: func(context.Context, int64) error { return nil }}
	r, err := Create(t.Context(), dir, NewPath("shop", "data"), passphrase)
	must(t, err)
	return r, dir
}

// withRestic runs a test with the oldest version that is supported, which is Debian 12's, and with a recent one.
func withRestic(t *testing.T, test func(*testing.T)) {
	testenv.Long(t)
	for name, program := range map[string]string{"oldest": testenv.Program(t, "restic"), "recent": testenv.Fetched(t, "restic-recent")} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			must(t, os.Symlink(program, filepath.Join(dir, "restic")))
			t.Setenv("PATH", dir)
			test(t)
		})
	}
}

// backUp does what a node does, with one file of random bytes. It returns the snapshot and those bytes.
func backUp(t *testing.T, r *Repository, args ...string) (string, []byte) {
	t.Helper()
	content := make([]byte, 300<<10)
	rand.Read(content)
	before, err := r.IDs(t.Context(), restic.Snapshots)
	must(t, err)
	b := &Backend{Repository: r, Password: "one-time", Allow: allow, Snapshots: []string{}, Failed: func(err error) { t.Error(err) }}
	must(t, restic.Run{Backend: b, Password: b.Password, Args: append([]string{"backup", "--stdin"}, args...), Stdin: bytes.NewReader(content)}.Do(t.Context()))
	after, err := r.IDs(t.Context(), restic.Snapshots)
	must(t, err)
	return slices.DeleteFunc(after, func(id string) bool { return slices.Contains(before, id) })[0], content
}

func record(t *testing.T, r *Repository, snapshot string, revision uint64) volumebackup.Backup {
	t.Helper()
	return recordFor(t, "present", r, snapshot, revision)
}

func recordFor(t *testing.T, uid types.UID, r *Repository, snapshot string, revision uint64) volumebackup.Backup {
	t.Helper()
	b := volumebackup.Backup{
		Cluster: "c1", Namespace: "shop", Claim: "data", Time: time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC), Revision: revision,
		Repository: r.Path, Snapshot: snapshot, Bytes: 7, Group: fmt.Sprintf("%x", revision), GroupSize: 1,
	}
	b.ClaimUID = uid
	if uid != "" {
		must(t, RecordOwner(t.Context(), r.Store, b))
	}
	must(t, r.Record(t.Context(), b, Claim{Class: "local", Capacity: "1Gi"}))
	return b
}

func verify(t *testing.T, r *Repository, snapshot string) (int, error) {
	return restic.Verify(t.Context(), r, r.Key, snapshot, func(int64, int64) {})
}

func TestPlainResticReadsWhatANodeWrote(t *testing.T) { withRestic(t, testPlainRestic) }

func testPlainRestic(t *testing.T) {
	r, dir := newRepository(t)
	snapshot, content := backUp(t, r)
	must(t, r.CheckSnapshot(t.Context(), snapshot))
	must(t, r.Check(t.Context(), snapshot))
	plain := func(args ...string) []byte {
		cmd := exec.Command("restic", append([]string{"--no-cache", "--no-lock", "-r", filepath.Join(dir.Path, r.Path)}, args...)...)
		cmd.Env, cmd.Stderr = append(os.Environ(), "RESTIC_PASSWORD="+passphrase), t.Output()
		out, err := cmd.Output()
		must(t, err)
		return out
	}
	plain("check", "--read-data")
	if !bytes.Equal(plain("dump", snapshot, "stdin"), content) {
		t.Error("restic returns other bytes")
	}
	if locks, err := r.IDs(t.Context(), restic.Locks); len(locks) != 0 || err != nil {
		t.Errorf("locks in the store: %v, %v", locks, err)
	}
	if files, err := verify(t, r, snapshot); files != 1 || err != nil {
		t.Errorf("Verify: %d files, %v", files, err)
	}

	packs, err := r.list(t.Context(), restic.Data)
	must(t, err)
	largest := slices.MaxFunc(packs, func(a, b bucket.Object) int { return int(a.Size - b.Size) })
	file := filepath.Join(dir.Path, r.name(restic.Data, largest.Name))
	data, err := os.ReadFile(file)
	must(t, err)
	data[1000] ^= 1
	must(t, os.WriteFile(file, data, 0o600))
	if _, err := verify(t, r, snapshot); !errors.Is(err, restic.ErrDecrypt) || !strings.Contains(err.Error(), `file "stdin"`) {
		t.Errorf("Verify with a flipped bit: %v", err)
	}
	must(t, os.Remove(file))
	if _, err := verify(t, r, snapshot); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("Verify without a pack: %v", err)
	}
	if err := r.Check(t.Context(), snapshot); !errors.Is(err, ErrDamaged) {
		t.Errorf("Check without a pack: %v", err)
	}
}

func TestPermissionsOfANode(t *testing.T) {
	r, dir := newRepository(t)
	keys, err := r.IDs(t.Context(), restic.Keys)
	must(t, err)
	content, over := "some bytes", errors.New("the task is over")
	id := restic.ID([]byte(content))
	must(t, put(t.Context(), dir, r.name(restic.Data, id), []byte(content)))
	other := restic.ID([]byte("other"))
	before, err := dir.Walk(t.Context(), "volumes")
	must(t, err)
	for _, c := range []struct {
		method, path, body string
		allow              func(context.Context) error
		status             int
	}{
		{"GET", "/keys/" + keys[0], "", allow, 404},
		{"HEAD", "/keys/" + keys[0], "", allow, 404},
		{"GET", "/data/", "", allow, 403},
		{"GET", "/../other/config", "", allow, 404},
		{"GET", "/data/../keys/" + keys[0], "", allow, 404},
		{"POST", "/keys/" + other, "other", allow, 403},
		{"POST", "/config", "other", allow, 403},
		{"DELETE", "/config", "", allow, 403},
		{"DELETE", "/data/" + id, "", allow, 403},
		{"PUT", "/data/" + id, content, allow, 403},
		{"POST", "/data/" + id, "evil bytes", allow, 400},
		{"POST", "/data/" + id, "", allow, 400},
		{"POST", "/index/" + other, "other", nil, 403},
		{"POST", "/index/" + other, "other", func(context.Context) error { return over }, 500},
		{"POST", "/locks/" + other, "other", nil, 200},
		{"DELETE", "/locks/" + other, "", nil, 200},
		{"GET", "/data/" + id, "", nil, 200},
		{"POST", "/data/" + id, content, allow, 200},
	} {
		w := httptest.NewRecorder()
		b := &Backend{Repository: r, Password: "one-time", Allow: c.allow, Failed: func(error) {}}
		b.ServeHTTP(w, httptest.NewRequest(c.method, c.path, strings.NewReader(c.body)))
		if w.Code != c.status {
			t.Errorf("%s %s: %d %s, want %d", c.method, c.path, w.Code, w.Body, c.status)
		}
	}
	after, err := dir.Walk(t.Context(), "volumes")
	must(t, err)
	if got, err := r.Read(t.Context(), restic.Data, id); !slices.Equal(after, before) || string(got) != content || err != nil {
		t.Errorf("the store has changed from %v to %v, with %q, %v", before, after, got, err)
	}

	b := &Backend{Repository: r, Password: "one-time"}
	w := httptest.NewRecorder()
	b.ServeHTTP(w, httptest.NewRequest("GET", "/keys/", nil))
	if strings.Contains(w.Body.String(), keys[0]) || strings.Count(w.Body.String(), `"name"`) != 1 {
		t.Errorf("a node sees the keys %s", w.Body)
	}
	for header, want := range map[string]string{"bytes=5-": "bytes", "bytes=0-3": "some", "bytes=5-99": "bytes"} {
		w, req := httptest.NewRecorder(), httptest.NewRequest("GET", "/data/"+id, nil)
		req.Header.Set("Range", header)
		b.ServeHTTP(w, req)
		if w.Code != http.StatusPartialContent || w.Body.String() != want {
			t.Errorf("%s: %d %q, want %q", header, w.Code, w.Body, want)
		}
	}
}

// appendOnly is a store whose key may not delete.
type appendOnly struct{ Store }

func (appendOnly) Delete(context.Context, string) error { return bucket.ErrDenied }

func TestRetention(t *testing.T) { withRestic(t, testRetention) }

func testRetention(t *testing.T) {
	r, dir := newRepository(t)
	create := func() *Repository {
		other, err := Create(t.Context(), dir, NewPath("shop", "data"), passphrase)
		must(t, err)
		return other
	}
	const epoch = 2 << fsm.EpochBits
	original, replaced := create(), create()
	beforeRestore := record(t, original, restic.ID([]byte("a")), 1<<fsm.EpochBits)
	record(t, replaced, restic.ID([]byte("b")), epoch+1)
	var backups []volumebackup.Backup
	for i := range 3 {
		snapshot, _ := backUp(t, r)
		backups = append(backups, record(t, r, snapshot, epoch+2+uint64(i)))
	}
	backUp(t, r, "--time", "2099-01-01 00:00:00") // no server has recorded it
	sound := Retention{Repository: r, Newest: backups[2], Keep: retention.Rule{Newest: 2}, Allow: allow}
	files := func() []bucket.Object {
		objects, err := dir.Walk(t.Context(), "volumes")
		must(t, err)
		return objects
	}

	all, deposed := files(), errors.New("not the leader")
	denied, notLeader, unlisted := sound, sound, sound
	denied.Repository = &Repository{Store: appendOnly{dir}, Path: r.Path, Key: r.Key}
	notLeader.Allow = func(context.Context) error { return deposed }
	unlisted.Newest.Snapshot = restic.ID(nil)
	if _, err := denied.Apply(t.Context()); !errors.Is(err, bucket.ErrDenied) {
		t.Errorf("with a key that may not delete: %v", err)
	}
	if _, err := notLeader.Apply(t.Context()); !errors.Is(err, deposed) {
		t.Errorf("after the loss of leadership: %v", err)
	}
	if _, err := unlisted.Apply(t.Context()); err == nil || !strings.Contains(err.Error(), "lacks the newest backup") {
		t.Errorf("with an incomplete catalog: %v", err)
	}
	if got := files(); !slices.Equal(got, all) {
		t.Fatalf("those have changed %v to %v", all, got)
	}

	if removed, err := sound.Apply(t.Context()); removed != 2 || err != nil {
		t.Fatalf("%d snapshots were removed, %v; want 2", removed, err)
	}
	var usage Usage
	for _, after := range []time.Duration{0, time.Hour, pruneInterval} {
		var err error
		usage, err = r.PruneIfDue(t.Context(), usage, backups[0].Time.Add(after), allow)
		if pruned := usage.Bytes < 700<<10; err != nil || pruned != (after == pruneInterval) {
			t.Errorf("after %v: %+v, %v", after, usage, err)
		}
	}
	kept, err := Catalog(t.Context(), dir)
	if want := []volumebackup.Backup{backups[2], backups[1], beforeRestore}; err != nil || !slices.Equal(kept, want) {
		t.Errorf("the catalog has %v, %v; want %v", kept, err, want)
	}
	if snapshots, err := r.IDs(t.Context(), restic.Snapshots); err != nil || len(snapshots) != 2 {
		t.Errorf("snapshots: %v, %v; want those of the catalog", snapshots, err)
	}
	for _, b := range backups[1:] {
		if _, err := verify(t, r, b.Snapshot); err != nil {
			t.Error(err)
		}
	}
	var size int64
	for _, f := range files() {
		size += f.Size
	}
	if size > 700<<10 {
		t.Errorf("two backups of 300 KiB take %d KiB", size>>10)
	}
	if err := replaced.Exists(t.Context()); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a repository without backups: %v", err)
	}
	must(t, original.Exists(t.Context()))
}

func TestDamagedBackupsPushOutNoSoundOnes(t *testing.T) {
	var all []volumebackup.Backup
	for revision := uint64(6); revision > 0; revision-- {
		all = append(all, volumebackup.Backup{Revision: revision})
	}
	kept, expired := Retention{Newest: all[0], Keep: retention.Rule{Newest: 2}, Damaged: []uint64{5, 4, 1}}.split(all)
	if !slices.Equal(kept, all[:4]) || !slices.Equal(expired, all[4:]) {
		t.Errorf("it keeps %v, and removes %v", kept, expired)
	}
}

func TestBurstLeavesTheSoundBackupOfEachDay(t *testing.T) {
	var all []volumebackup.Backup
	for i, hour := range []int{75, 74, 73, 50, 49, 48, 25, 1} {
		all = append(all, volumebackup.Backup{Revision: uint64(8 - i), Time: time.Date(2031, 1, 1, hour, 0, 0, 0, time.UTC)})
	}
	kept, _ := Retention{Newest: all[0], Keep: retention.Rule{Newest: 2, Days: 3}, Damaged: []uint64{5}}.split(all)
	if want := []volumebackup.Backup{all[0], all[1], all[4], all[6]}; !slices.Equal(kept, want) {
		t.Errorf("it keeps %v, want %v", kept, want)
	}
}

func TestShrunkBackupsPushOutNoFullOne(t *testing.T) {
	var all []volumebackup.Backup
	for i, size := range []int64{20, 20, 20, 5000, 5000, 5000} {
		all = append(all, volumebackup.Backup{Revision: uint64(6 - i), Bytes: size})
	}
	kept, _ := Retention{Newest: all[0], Keep: retention.Rule{Newest: 2}, Damaged: []uint64{3}}.split(all)
	if want := []volumebackup.Backup{all[0], all[1], all[4]}; !slices.Equal(kept, want) {
		t.Errorf("it keeps %v, want %v", kept, want)
	}
}

func TestLastFullBackupKeepsItsGroupWhileTheVolumeRegrows(t *testing.T) {
	var all []volumebackup.Backup
	for i, size := range []int64{500, 500, 40, 56, 72, 88} {
		data := volumebackup.Backup{ClaimUID: "data", Revision: uint64(i), Bytes: size}
		wal := volumebackup.Backup{ClaimUID: "wal", Revision: uint64(i), Bytes: 16}
		all = slices.Insert(all, 0, data, wal)
		for _, newest := range []volumebackup.Backup{wal, data} {
			_, expired := Retention{Newest: newest, Keep: retention.Rule{Newest: 1}}.split(all)
			all = slices.DeleteFunc(all, func(b volumebackup.Backup) bool { return slices.Contains(expired, b) })
		}
	}
	var got []string
	for _, b := range all {
		got = append(got, fmt.Sprint(b.ClaimUID, b.Revision))
	}
	if want := "[data5 wal5 data2 wal2 data1 wal1]"; fmt.Sprint(got) != want {
		t.Errorf("it keeps %v, want %s", got, want)
	}
}

func TestRetentionSparesOtherClaimsOfTheName(t *testing.T) {
	r, dir := newRepository(t)
	var want []volumebackup.Backup
	for i, uid := range []types.UID{"", "deleted"} {
		other, err := Create(t.Context(), dir, NewPath("shop", "data"), passphrase)
		must(t, err)
		want = slices.Insert(want, 0, recordFor(t, uid, other, restic.ID([]byte(uid)), uint64(i)))
	}
	record(t, r, restic.ID([]byte("expires")), 3)
	want = slices.Insert(want, 0, record(t, r, restic.ID([]byte("newest")), 4))
	_, err := Retention{Repository: r, Newest: want[0], Keep: retention.Rule{Newest: 1}, Allow: allow}.Apply(t.Context())
	must(t, err)
	if got, err := Catalog(t.Context(), dir); err != nil || !slices.Equal(got, want) {
		t.Errorf("the catalog has %v, %v; want %v", got, err, want)
	}
}

func TestGrowthMakesAPruneDue(t *testing.T) {
	last := Usage{Bytes: 100 << 20, Packs: 10}
	for present, want := range map[Usage]bool{
		{Bytes: 110 << 20, Packs: 20}: false,
		{Bytes: 130 << 20, Packs: 12}: true,
		{Bytes: 101 << 20, Packs: 40}: true,
	} {
		if got := present.needsPrune(last); got != want {
			t.Errorf("%+v: %v", present, got)
		}
	}
}

// countingStore counts downloads.
type countingStore struct {
	Store
	downloads atomic.Int64
}

func (s *countingStore) Range(ctx context.Context, name string, offset, length int64) (io.ReadCloser, int64, error) {
	s.downloads.Add(1)
	return s.Store.Range(ctx, name, offset, length)
}

func TestDirectoriesCostNoRequests(t *testing.T) {
	withRestic(t, func(t *testing.T) {
		r, dir := newRepository(t)
		volume, temp := t.TempDir(), t.TempDir()
		t.Setenv("TMPDIR", temp)
		for i := range 100 {
			must(t, os.MkdirAll(fmt.Sprint(volume, "/", i, "/", i), 0o700))
		}
		must(t, r.Run(t.Context(), Command{Args: []string{"backup", volume}, Allow: allow}))
		snapshots, err := r.IDs(t.Context(), restic.Snapshots)
		must(t, err)
		store := &countingStore{Store: dir}
		r.Store = store
		must(t, r.Check(t.Context(), snapshots[0]))
		must(t, r.Prune(t.Context(), allow))
		if got := store.downloads.Load(); got > 12 {
			t.Errorf("a check and a prune have made %d downloads", got)
		}
		if left, err := os.ReadDir(temp); len(left) > 0 || err != nil {
			t.Errorf("they have left %v, %v", left, err)
		}
	})
}

func TestEnsure(t *testing.T) {
	_, dir := newRepository(t)
	const path, changed = "volumes/images", "shepherd-ZYXWVUTSRQPONMLKJIHGFEDCBA"
	first, err := Ensure(t.Context(), dir, path, passphrase)
	must(t, err)
	must(t, dir.Delete(t.Context(), path+"/config")) // as if the creation had been cut off
	_, err = Ensure(t.Context(), dir, path, passphrase)
	must(t, err)
	if _, err := Open(t.Context(), dir, path, changed); err == nil || !strings.Contains(err.Error(), "the passphrase does not open") {
		t.Errorf("with another passphrase: %v", err)
	}
	if _, err := Ensure(t.Context(), dir, path, changed); !errors.Is(err, restic.ErrPassphrase) {
		t.Errorf("another passphrase gets the key, or: %v", err)
	}
	if r, err := Open(t.Context(), dir, path, passphrase); err != nil || r.Key != first.Key {
		t.Errorf("the second creation has made another repository: %v", err)
	}
}

// The names are stored in buckets, and every later release must read them.
func TestCatalogFormat(t *testing.T) {
	snapshot := strings.Repeat("ab", 32)
	name := "c1/shop/data.x/20260102T030405Z_abc234_" + snapshot + "_77_1024_0f0f_2"
	want := volumebackup.Backup{
		Cluster: "c1", Namespace: "shop", Claim: "data.x", Time: time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC), Revision: 77,
		Repository: "volumes/restic/shop/data.x/abc234", Snapshot: snapshot, Bytes: 1024, Group: "0f0f", GroupSize: 2,
	}
	for _, suffix := range []string{"", "_dump"} {
		want.Dump = suffix != ""
		if got, ok := parseEntry(name + suffix); !ok || got != want || entryName(got) != "volumes/catalog/"+name+suffix {
			t.Errorf("%s is %+v, %v", name+suffix, got, ok)
		}
	}
	for _, foreign := range []string{"notes.txt", strings.Replace(name, "shop", "..", 1), strings.Replace(name, "/2026", "/.2026", 1), strings.Replace(name, "0102T", "1332T", 1)} {
		if b, ok := parseEntry(foreign); ok {
			t.Errorf("%s counts as %+v", foreign, b)
		}
	}
}

func TestBrokenUploadLeavesNothing(t *testing.T) {
	r, dir := newRepository(t)
	broken := io.MultiReader(strings.NewReader("half"), &checkedBody{r: strings.NewReader(""), left: 4, hash: sha256.New()})
	if err := dir.Put(t.Context(), r.name(restic.Index, restic.ID(nil)), broken, 8, nil, nil); err == nil || !strings.Contains(err.Error(), "broke off") {
		t.Errorf("an upload that breaks off: %v", err)
	}
	if left, err := dir.Walk(t.Context(), r.Path+"/index"); len(left) != 0 || err != nil {
		t.Errorf("it has left %v, %v", left, err)
	}
}
