package datareport

import (
	"context"
	"encoding/binary"
	"errors"
	"hash/fnv"
	"io/fs"
	"os"
	"strconv"

	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/host/tree"
)

const (
	// maxEntries limits one scan. An emptyDir with more entries counts as data.
	maxEntries = 20_000
	// maxWatches is for one emptyDir. Only the periodic scan finds a change in its further directories.
	maxWatches = 256
)

var errTooLarge = errors.New("the volume has too many entries to watch")

// fingerprint is the sum of the hashes of a tree's regular files, by inode, size and time of modification. It is 0
// for a tree without any. Equal fingerprints need no comparison with a clock.
type fingerprint uint64

// scan returns the fingerprint of a tree. It passes directories to watch before it reads them, so no change is missed.
func scan(ctx context.Context, path string, watch func(*os.File)) (sum fingerprint, err error) {
	entries, watches := 0, 0
	err = tree.Walk(ctx, path, tree.Visitor{
		Dir: func(dir *os.File) error {
			if watches++; watches <= maxWatches {
				watch(dir)
			}
			return nil
		},
		Entry: func(st *unix.Stat_t) error {
			if entries++; entries > maxEntries {
				return errTooLarge
			}
			if st.Mode&unix.S_IFMT != unix.S_IFREG {
				return nil
			}
			hash := fnv.New64a()
			err := binary.Write(hash, binary.LittleEndian, []uint64{st.Ino, uint64(st.Size), uint64(st.Mtim.Nano())})
			sum += fingerprint(hash.Sum64())
			return err
		},
	})
	return sum, err
}

// loadFingerprint returns 0 if the file is missing or was torn by a power cut. All files then count as data.
func loadFingerprint(path string) (fingerprint, error) {
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return 0, nil
	}
	if err != nil {
		return 0, err
	}
	sum, err := strconv.ParseUint(string(text), 16, 64)
	if err != nil {
		return 0, err
	}
	return fingerprint(sum), nil
}

func (sum fingerprint) save(path string) error {
	return os.WriteFile(path, []byte(strconv.FormatUint(uint64(sum), 16)), 0o600)
}
