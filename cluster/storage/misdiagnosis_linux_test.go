package storage

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/shepherd-project/shepherd/scripts/testenv"
)

func snapshotPaths(t *testing.T, dir string) []string {
	t.Helper()
	paths, err := filepath.Glob(filepath.Join(dir, SnapshotDir, "*"))
	must(t, err)
	return paths
}

func TestSnapshotNameAloneTruncatesNoLog(t *testing.T) {
	peer, _ := testServer(t)
	takeSnapshot(t, peer, testLast-1)
	s, dir := testServer(t)
	must(t, s.Close(), os.Mkdir(filepath.Join(dir, SnapshotDir, "4-29-1"), 0o700))
	salvage, err := Inspect(dir, testID, trusting{})
	must(t, err, salvage.Fill(peer))
	if !errors.Is(salvage.Lost, ErrDamaged) || salvage.last != testLast {
		t.Errorf("lost = %v, last entry = %d; want a rejoin, and %d", salvage.Lost, salvage.last, testLast)
	}
}

func TestOlderSnapshotStaysWhileTheNewerIsDamaged(t *testing.T) {
	s, dir := testServer(t)
	takeSnapshot(t, s, 20)
	paths := snapshotPaths(t, dir)
	must(t, s.Close(), os.Remove(filepath.Join(paths[0], metaFile)), os.Truncate(filepath.Join(paths[1], stateFile), 1))
	_, err := Inspect(dir, testID, trusting{})
	must(t, err)
	state, err := os.ReadFile(filepath.Join(paths[0], stateFile))
	if string(state) != "the state" {
		t.Errorf("the only whole state is now %q, %v", state, err)
	}
}

func TestHiddenSnapshotsAreNotReplaced(t *testing.T) {
	testenv.Root(t)
	s, _ := testServer(t)
	must(t, syscall.Mount("shepherd-test", s.dir.path, "tmpfs", 0, ""))
	defer func() { must(t, syscall.Unmount(s.dir.path, syscall.MNT_DETACH)) }()
	found, err := s.Scrub(t.Context())
	if len(found) > 0 || !errors.Is(err, errOtherDisk) {
		t.Errorf("Scrub = %v, %v; want no damage, and errOtherDisk", found, err)
	}
	if _, err := s.Snapshots.Create(1, 20, 3, raft.Configuration{}, 1, nil); !errors.Is(err, errOtherDisk) {
		t.Errorf("Create = %v, want errOtherDisk", err)
	}
}

func TestFlippedServerIDIsNoForeignLog(t *testing.T) {
	s, dir := testServer(t)
	must(t, s.Stable.Set(keyServerID, []byte("s1-00000003")), s.Close())
	foreign, err := Inspect(dir, "s1-5eed5eed", trusting{})
	if err != nil || foreign.Lost == nil {
		t.Errorf("another server may use the log: %v", err)
	}
	salvage, err := Inspect(dir, testID, trusting{})
	must(t, err, salvage.Rebuild())
	mustBeWhole(t, "after the repair", dir)
}

func TestOnlyMetadataIsCorrected(t *testing.T) {
	s, dir := testServer(t)
	must(t, s.Close())
	for name, wantDamage := range map[string]int{metaFile: 0, metaSumFile: 0, stateFile: 1} {
		path := filepath.Join(snapshotPaths(t, dir)[0], name)
		whole, err := os.ReadFile(path)
		must(t, err)
		for at := 0; at < len(whole); at += 7 {
			flipped := bytes.Clone(whole)
			flipped[at] ^= 1 << (at % 8)
			must(t, os.WriteFile(path, flipped, 0o600))
			before, err := Inspect(dir, testID, trusting{})
			must(t, err)
			_, err = before.CorrectBits()
			must(t, err)
			after, err := Inspect(dir, testID, trusting{})
			must(t, err, os.WriteFile(path, whole, 0o600))
			if len(after.Damage) != wantDamage {
				t.Errorf("byte %d of %s: damage = %v, want %d", at, name, after.Damage, wantDamage)
			}
		}
	}
}
