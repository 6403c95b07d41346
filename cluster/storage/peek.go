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
	err = visitLog(dataDir, func(bucket string, key, value []byte) {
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
	})
	return id, members, errors.Join(listErr, err)
}

// PeekLast returns the index of the last readable entry or snapshot. It changes and locks nothing.
func PeekLast(dataDir string) (last uint64) {
	dir := snapshotDir{path: filepath.Join(dataDir, SnapshotDir)}
	snapshots, _ := dir.List() // what is unreadable does not count
	if len(snapshots) > 0 {
		last = snapshots[0].Index
	}
	_ = visitLog(dataDir, func(bucket string, key, _ []byte) {
		if bucket != confBucket {
			last = max(last, binary.BigEndian.Uint64(key))
		}
	})
	return last
}

// visitLog skips damaged pages, which Inspect reports.
func visitLog(dataDir string, visit func(bucket string, key, value []byte)) error {
	f, err := os.Open(filepath.Join(dataDir, LogFile))
	if err != nil {
		return err
	}
	b := &boltFile{skip: func(error) {}, visit: visit}
	return errors.Join(b.check(f), f.Close())
}
