package storage

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/hashicorp/go-hclog"
	"go.etcd.io/bbolt"
)

// compactTx is how much one transaction of a rewrite copies, in bytes.
const compactTx = 8 << 20

// Compact rewrites the Raft log of a stopped server into a new file, as
// bbolt files never shrink by themselves, and puts it in the old one's place.
// It returns the sizes of the file before and after, in bytes. It refuses a
// directory without a log, and with ErrInUse one whose server runs. On an
// error the log has lost nothing.
func Compact(dataDir string) (before, after int64, err error) {
	path := filepath.Join(dataDir, LogFile)
	info, err := os.Stat(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return 0, 0, fmt.Errorf("there is no Raft log to compact: %s does not exist; is --data-dir that of a server?", path)
	case err != nil:
		return 0, 0, Explain("stat", path, err)
	case !info.Mode().IsRegular() || info.Size() == 0:
		return 0, 0, fmt.Errorf("cannot compact %s: it is empty, or not a regular file", path)
	}
	lock, err := Lock(dataDir)
	if err != nil {
		return 0, 0, fmt.Errorf("stop the server first: %w", err)
	}
	defer func() { err = errors.Join(err, lock.Close()) }()
	if err := emptyJournal(path); err != nil {
		return 0, 0, err
	}
	if after, err = rewrite(path, path+".compact"); err != nil {
		return 0, 0, err
	}
	return info.Size(), after, eraseJournal(filepath.Join(dataDir, JournalFile))
}

// eraseJournal overwrites the journal, whose free blocks have old entries, like bbolt's free pages. The file stays
// if there is space for it: a compacted log has no free pages, so the journal is its only reserve for a full disk.
func eraseJournal(path string) error {
	j, err := createJournal(path, position{}, ringBlocks)
	if err == nil {
		err = j.file.Close()
	} else if lacksSpace(err) {
		err = os.RemoveAll(path)
	}
	if err != nil {
		return Explain("erase", path, err)
	}
	return nil
}

// emptyJournal gives bbolt what a crash has left in the journal, as a clean stop does.
func emptyJournal(path string) error {
	f, err := openLogFile(path, nil, func() {}, hclog.NewNullLogger())
	if err != nil {
		return Explain("open", path, err)
	}
	if err := f.Close(); err != nil {
		return Explain("write", path, err)
	}
	return nil
}

// rewrite copies a bbolt file to another name and renames that over it.
func rewrite(path, fresh string) (size int64, err error) {
	src, err := bbolt.Open(path, 0o600, &bbolt.Options{Timeout: openTimeout, ReadOnly: true, OpenFile: openChecked})
	if err != nil {
		return 0, Explain("open", path, err)
	}
	defer func() { err = errors.Join(err, src.Close()) }()
	if err := os.Remove(fresh); err != nil && !errors.Is(err, fs.ErrNotExist) { // of a rewrite that was cut off
		return 0, Explain("remove", fresh, err)
	}
	dst, err := bbolt.Open(fresh, 0o600, &bbolt.Options{Timeout: time.Second, NoSync: true})
	if err != nil {
		return 0, Explain("create", fresh, err)
	}
	err = bbolt.Compact(dst, src, compactTx)
	if err == nil {
		err = dst.Sync()
	}
	if err = errors.Join(err, dst.Close()); err != nil {
		return 0, errors.Join(Explain("write", fresh, err), os.Remove(fresh))
	}
	info, err := os.Stat(fresh)
	if err != nil {
		return 0, Explain("stat", fresh, err)
	}
	if err := os.Rename(fresh, path); err != nil {
		return 0, errors.Join(Explain("replace", path, err), os.Remove(fresh))
	}
	return info.Size(), syncDir(filepath.Dir(path))
}
