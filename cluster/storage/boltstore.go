package storage

import (
	"errors"
	"fmt"
	"os"
	"runtime/debug"
	"sync"
	"sync/atomic"

	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.etcd.io/bbolt"

	"github.com/shepherd-project/shepherd/api/base/datadir"
)

// boltStore is one open bbolt file. Where a page was damaged after the file was opened,
// bbolt panics, or the kernel signals a fault in its mapping. That becomes an error here.
type boltStore struct {
	db   *raftboltdb.BoltStore
	file *os.File // that db has open
	lock *os.File // the same file, not mapped
	info os.FileInfo
	// broken is set after a panic. bbolt may still hold its locks then, so it is not called again.
	broken atomic.Bool
	// mapped is held by close, and by whoever relies on the address of bbolt's mapping.
	mapped sync.Mutex
}

// openBolt checks and opens a file. judge, if it is set, can refuse the file before bbolt writes to it.
func openBolt(path string, judge func(*boltFile) error) (_ *boltStore, err error) {
	b := &boltStore{}
	open := func(path string, flag int, mode os.FileMode) (*os.File, error) {
		f, err := openJudged(path, flag, mode, judge)
		if err != nil {
			return nil, err
		}
		if b.info, err = f.Stat(); err != nil {
			return nil, errors.Join(err, f.Close())
		}
		b.file = f
		return f, nil
	}
	b.db, err = raftboltdb.New(raftboltdb.Options{
		Path:                    path,
		BoltOptions:             &bbolt.Options{Timeout: openTimeout, NoFreelistSync: true, FreelistType: bbolt.FreelistMapType, OpenFile: open},
		MsgpackUseNewTimeFormat: true,
	})
	if err != nil {
		return nil, err
	}
	if err := b.moveLock(path); err != nil {
		return nil, errors.Join(fmt.Errorf("lock: %w", err), b.db.Close())
	}
	return b, nil
}

// moveLock moves bbolt's lock to a descriptor that is not mapped. A mapping keeps its file's lock,
// and the memory of a killed server is freed after its exit. Its successor must not wait for that.
func (b *boltStore) moveLock(path string) (err error) {
	if b.lock, err = os.OpenFile(path, os.O_RDWR, 0); err != nil {
		return err
	}
	if err = unlock(b.file); err == nil {
		err = tryLock(b.lock)
	}
	if err != nil {
		return errors.Join(err, b.lock.Close())
	}
	return nil
}

func (b *boltStore) call(f func(*raftboltdb.BoltStore) error) (err error) {
	if b.broken.Load() {
		return damaged("a page is unreadable")
	}
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if p := recover(); p != nil {
			b.broken.Store(true)
			err = damaged("a page is unreadable: %v", p)
		}
	}()
	return datadir.DisplayError(f(b.db))
}

// close leaves a broken file open.
func (b *boltStore) close() error {
	if b.broken.Load() {
		return nil
	}
	b.mapped.Lock()
	defer b.mapped.Unlock()
	err := b.call((*raftboltdb.BoltStore).Close)
	if lockErr := b.lock.Close(); !errors.Is(lockErr, os.ErrClosed) { // as in bbolt, a second close does nothing
		err = errors.Join(err, lockErr)
	}
	return err
}
