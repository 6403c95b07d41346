package storage

import (
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"

	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.etcd.io/bbolt"
)

// storeValues sets values and deletes the absent keys, all or nothing.
//
// raft-boltdb sets one value in a transaction, and deletes none. But a vote is three values, and without a journal
// a crash between them would leave a term with another term's candidate. So several values share a transaction
// on the library's handle.
func storeValues(db *raftboltdb.BoltStore, values map[string][]byte, absent []string) error {
	keys := slices.Sorted(maps.Keys(values))
	switch {
	case len(keys) == 0 && len(absent) == 0:
		return nil
	case len(keys) == 1 && len(absent) == 0:
		return db.Set([]byte(keys[0]), values[keys[0]])
	}
	tx, err := handleOf(db).Begin(true)
	if err != nil {
		return err
	}
	// After a panic, DB.Update would walk the damaged file on a goroutine whose own panic ends the process.
	defer func() { _ = tx.Rollback() }() // it fails only after a commit
	conf := tx.Bucket([]byte(confBucket))
	for _, key := range absent {
		err = errors.Join(err, conf.Delete([]byte(key)))
	}
	for _, key := range keys {
		err = errors.Join(err, conf.Put([]byte(key), values[key]))
	}
	if err != nil {
		return fmt.Errorf("store %q: %w", keys, err)
	}
	return tx.Commit()
}

// handleOf returns a store's bbolt handle, which raft-boltdb does not export. A test checks the field's type.
func handleOf(db *raftboltdb.BoltStore) *bbolt.DB {
	return (*bbolt.DB)(reflect.ValueOf(db).Elem().FieldByName("conn").UnsafePointer())
}
