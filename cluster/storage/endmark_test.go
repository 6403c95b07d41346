package storage

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"testing"

	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
)

// killedLog is the file of a server that was killed after appending its entries one by one.
func killedLog(t *testing.T, last uint64) []byte {
	t.Helper()
	dir := t.TempDir()
	s, err := openDir(dir)
	must(t, err)
	defer func() { must(t, s.Close()) }()
	must(t, s.Stable.SetUint64([]byte(KeyTerm), 9))
	for i := uint64(1); i <= last; i++ {
		must(t, s.Log.StoreLog(testEntry(i)))
	}
	content, err := os.ReadFile(filepath.Join(dir, LogFile))
	must(t, err)
	return content
}

func lastIndexOf(t *testing.T, dir string, content []byte) (uint64, error) {
	t.Helper()
	must(t, os.WriteFile(filepath.Join(dir, LogFile), content, 0o600))
	s, err := openDir(dir)
	if err != nil {
		return 0, err
	}
	defer func() { must(t, s.Close()) }()
	return s.Log.LastIndex()
}

// TestWrongPageNumberHidesNoEntry points each reference to a page at every other page.
func TestWrongPageNumberHidesNoEntry(t *testing.T) {
	t.Parallel()
	for _, last := range []uint64{8, 30} { // one leaf, and a branch above several
		content, dir, size := killedLog(t, last), t.TempDir(), os.Getpagesize()
		m, err := (&boltFile{r: bytes.NewReader(content)}).metas()
		must(t, err)
		root := int(m.root) * size
		bucket := root + bytes.Index(content[root:root+size], []byte(logsBucket)) + len(logsBucket)
		references := []int{bucket}
		if top := int(order.Uint64(content[bucket:])) * size; order.Uint16(content[top+8:]) == branchPage {
			for i := range int(order.Uint16(content[top+10:])) {
				references = append(references, top+pageHeader+i*pageElement+8)
			}
		}
		caught := 0
		for _, at := range references {
			for page := uint64(2); page < m.end; page++ {
				other := bytes.Clone(content)
				order.PutUint64(other[at:], page)
				got, err := lastIndexOf(t, dir, other)
				if err == nil && got != last || err != nil && !errors.Is(err, ErrDamaged) {
					t.Errorf("with page %d at byte %d the log ends with entry %d, not %d: %v", page, at, got, last, err)
				}
				if err != nil && bytes.Contains([]byte(err.Error()), []byte("was written")) {
					caught++
				}
			}
		}
		if caught == 0 {
			t.Errorf("no older version of the log of %d entries was reached", last)
		}
	}
}

// TestEndMarkAccusesNoSoundLog truncates a log and loses the newest mark, as a power cut may,
// and truncates one with a program that knows no marks.
func TestEndMarkAccusesNoSoundLog(t *testing.T) {
	t.Parallel()
	for _, from := range []uint64{5, 25} {
		s, dir := testServer(t)
		must(t, s.file.SetUint64([]byte(keyCommitted), 0), s.Log.DeleteRange(from+1, testLast))
		content, err := os.ReadFile(filepath.Join(dir, LogFile))
		must(t, err)
		m, err := (&boltFile{r: bytes.NewReader(content)}).metas()
		must(t, err)
		clear(content[endMarkAt(m.txid, m.pageSize):][:endMarkSize])
		if _, err := lastIndexOf(t, t.TempDir(), content); err != nil {
			t.Errorf("after a power cut: %v", err)
		}
	}
	dir := t.TempDir()
	path := filepath.Join(dir, LogFile)
	must(t, os.WriteFile(path, killedLog(t, 30), 0o600))
	db, err := raftboltdb.NewBoltStore(path)
	must(t, err)
	must(t, db.DeleteRange(21, 30), db.Close())
	content, err := os.ReadFile(path)
	must(t, err)
	if last, err := lastIndexOf(t, dir, content); last != 20 || err != nil {
		t.Errorf("after an earlier release: entry %d, %v", last, err)
	}
}
