package storage

import (
	"errors"
	"os"
)

// sheepctl for Windows saves and inspects backups, but opens no data directory.

func tryLock(*os.File) error {
	return errors.New("data directories are not supported on Windows: run this on the server")
}

func unlock(*os.File) error { return nil }

func sameDevice(_, _ os.FileInfo) bool { return true }

func ownerID(os.FileInfo) (uint32, bool) { return 0, false }
