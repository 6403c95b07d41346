package storage

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"time"
)

// ErrInUse is wrapped when another process has the data directory.
var ErrInUse = errors.New("it is in use by another process; is Shepherd running with this data directory?")

// lockFile is locked for as long as a process uses the data directory.
const lockFile = "lock"

// Lock makes a data directory if needed and keeps other processes out of it,
// until the file that it returns is closed.
func Lock(dir string) (*os.File, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, Explain("create", dir, err)
	}
	path := filepath.Join(dir, lockFile)
	f, err := os.OpenFile(path, os.O_CREATE|os.O_RDWR|syscall.O_CLOEXEC, 0o600)
	if err != nil {
		return nil, Explain("open", path, err)
	}
	// A predecessor that is just ending gets a moment.
	for deadline := time.Now().Add(openTimeout); ; {
		err = tryLock(f)
		if err == nil {
			return f, nil
		}
		if !errors.Is(err, syscall.EWOULDBLOCK) || time.Now().After(deadline) {
			break
		}
		<-time.After(50 * time.Millisecond)
	}
	if errors.Is(err, syscall.EWOULDBLOCK) {
		err = ErrInUse
	}
	return nil, errors.Join(fmt.Errorf("cannot lock data directory %s: %w", dir, err), f.Close())
}
