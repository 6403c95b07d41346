package storage

import (
	"encoding/binary"
	"errors"
	"os"
	"path/filepath"

	"github.com/hashicorp/raft"
)

// Peek returns the ID of the server that wrote a directory's log, and the members of the newest
// readable configuration. It changes and locks nothing, and needs no data keys. With an error it
// returns what it has read so far.
func Peek(dataDir string) (id string, members []raft.Server, err error) {
	var at uint64
	dir := snapshotDir{path: filepath.Join(dataDir, SnapshotDir)}
	snapshots, listErr := dir.List()
	if len(snapshots) > 0 {
		members, at = snapshots[0].Configuration.Servers, snapshots[0].Index
	}
	b := &boltFile{skip: func(error) {}} // Inspect reports damaged pages
	b.visit = func(bucket string, key, value []byte) {
		if bucket == confBucket {
			if string(key) == string(keyServerID) {
				id = string(value)
			}
			return
		}
		index, e := binary.BigEndian.Uint64(key), new(raft.Log)
		if index <= at || decodeMsgpack(value, e) != nil || e.Type != raft.LogConfiguration || checkEntry(index, e, nil) != nil {
			return
		}
		if c, err := decodeConfiguration(e.Data); err == nil {
			members = c.Servers
		}
	}
	f, err := os.Open(filepath.Join(dataDir, LogFile))
	if err == nil {
		err = errors.Join(b.check(f), f.Close())
	}
	return id, members, errors.Join(listErr, err)
}
