package storage

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/hashicorp/go-hclog"
)

func TestSoundPart(t *testing.T) {
	t.Parallel()
	flip := func(index uint64) func(map[string][]byte, position) {
		return func(image map[string][]byte, _ position) {
			for name, content := range image {
				image[name] = bytes.ReplaceAll(content, testEntry(index).Data, testEntry(99).Data)
			}
		}
	}
	for name, c := range map[string]struct {
		spoil func(image map[string][]byte, end position)
		kept  uint64
		loss  string
	}{
		"the last record":   {flip(30), 28, "entries 29 to 30; that is every write after 2001-09-09T01:46:40.000000028Z"},
		"an entry in bbolt": {flip(11), testSnapshot, "entries 11 to 30; that is every write after 2001-09-09T01:46:40.00000001Z"},
		"the last three blocks": {
			func(image map[string][]byte, end position) {
				clear(image[JournalFile][(markBlocks+end.Block-3)*blockSize:])
			},
			28, "an unknown number of entries after entry 28; that is every write after 2001-09-09T01:46:40.000000028Z",
		},
		"all of bbolt's file": {
			func(image map[string][]byte, _ position) { clear(image[LogFile]) },
			testSnapshot, "an unknown number of entries after entry 10",
		},
	} {
		t.Run(name, func(t *testing.T) {
			dir, _, end := killedServer(t, false)
			image := imageOf(t, dir)
			c.spoil(image, end)
			writeImage(t, dir, image)
			cfg := DefaultConfig()
			cfg.DataDir = dir
			for attempt := range 2 { // the first is interrupted before the recovery's snapshot
				salvage, err := Inspect(dir, testID, trusting{})
				must(t, err)
				part, err := salvage.SoundPart()
				if must(t, err); part.Index != c.kept || (attempt == 0 && part.Loss() != c.loss) {
					t.Fatalf("it keeps entry %d, and gives up %s", part.Index, part.Loss())
				}
				s, aside, err := salvage.OpenSoundPart(&cfg, hclog.NewNullLogger())
				must(t, err)
				if last, _ := s.End(); last != c.kept {
					t.Errorf("the log ends with entry %d", last)
				}
				must(t, s.SetVote(9, []byte("s1")), s.Close())
				if _, err := openDir(dir); !errors.Is(err, ErrDamaged) {
					t.Fatalf("the shorter log opens without a recovery: %v", err)
				}
				for name, want := range image {
					if kept, err := os.ReadFile(filepath.Join(aside, name)); !bytes.Equal(kept, want) {
						t.Errorf("%s was not kept: %v", name, err)
					}
				}
			}
		})
	}
}

// TestSoundPartBeforeADamagedSnapshot: the log ends before the newest snapshot, and continues the older one.
func TestSoundPartBeforeADamagedSnapshot(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		snapshot, kept uint64
		spoil          func(image map[string][]byte)
	}{
		"the journal is missing": {20, 15, func(image map[string][]byte) { delete(image, JournalFile) }},
		"an entry is damaged": {testLast, 28, func(image map[string][]byte) {
			image[JournalFile] = bytes.ReplaceAll(image[JournalFile], testEntry(29).Data, testEntry(99).Data)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			dir, _, _ := killedServer(t, false)
			image := imageOf(t, dir)
			s, err := openDir(dir)
			must(t, err)
			takeSnapshot(t, s, c.snapshot)
			list, err := s.Snapshots.List()
			must(t, err, s.Close(), os.WriteFile(filepath.Join(dir, SnapshotDir, list[0].ID, stateFile), []byte("the stale"), 0o600))
			c.spoil(image)
			writeImage(t, dir, image)
			obstacle := filepath.Join(dir, SupersededDir, fmt.Sprint("cut-after-", c.kept), list[0].ID)
			must(t, os.MkdirAll(obstacle, 0o700)) // the first attempt cannot move the snapshot
			cfg := DefaultConfig()
			cfg.DataDir = dir
			for attempt := range 2 {
				salvage, err := Inspect(dir, testID, trusting{})
				must(t, err)
				if part, err := salvage.SoundPart(); err != nil || part.Index != c.kept || salvage.Lost == nil && attempt == 1 {
					t.Fatalf("attempt %d keeps entry %d (%v), and has lost %v", attempt, part.Index, err, salvage.Lost)
				}
				s, _, err := salvage.OpenSoundPart(&cfg, hclog.NewNullLogger())
				if attempt == 0 {
					if !errors.Is(err, os.ErrExist) {
						t.Fatalf("the first attempt: %v", err)
					}
					must(t, os.Remove(obstacle))
				} else {
					must(t, err)
					if last, _ := s.End(); last != c.kept {
						t.Errorf("the log ends with entry %d", last)
					}
					must(t, s.Close())
				}
				if _, err := openDir(dir); !errors.Is(err, ErrDamaged) {
					t.Fatalf("after attempt %d the log opens without a recovery: %v", attempt, err)
				}
			}
		})
	}
}

// A crash has left the log that a leader's snapshot was to replace, and that snapshot is damaged.
func TestStartKeepsTheLogBeforeADamagedSnapshot(t *testing.T) {
	t.Parallel()
	for _, state := range []string{"the state", "the stale"} {
		s, dir := testServer(t)
		takeSnapshot(t, s, testLast+10)
		list, err := s.Snapshots.SnapshotStore.List()
		must(t, err, s.Close(), os.WriteFile(filepath.Join(dir, SnapshotDir, list[0].ID, stateFile), []byte(state), 0o600))
		s, err = openDir(dir)
		if state == "the state" {
			must(t, err)
			if _, last := s.file.bounds(); last != 0 {
				t.Errorf("beside a sound snapshot, the log still ends with entry %d", last)
			}
			must(t, s.Close())
			continue
		}
		if !errors.Is(err, ErrDamaged) {
			t.Fatalf("the start returns %v", err)
		}
		salvage, err := Inspect(dir, testID, trusting{})
		must(t, err)
		if part, err := salvage.SoundPart(); err != nil || part.Index != testLast {
			t.Errorf("a recovery keeps entry %d, want %d: %v", part.Index, testLast, err)
		}
	}
}

func TestAnotherServersLogHasNoSoundPart(t *testing.T) {
	t.Parallel()
	dir, _, _ := killedServer(t, false)
	salvage, err := Inspect(dir, "s2-5eed5eed", trusting{})
	must(t, err)
	if _, err := salvage.SoundPart(); !errors.Is(err, ErrForeignData) {
		t.Error(err)
	}
}
