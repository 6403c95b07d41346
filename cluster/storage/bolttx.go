package storage

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"

	"github.com/hashicorp/go-msgpack/v2/codec"
	"github.com/hashicorp/raft"
	"go.etcd.io/bbolt"
)

// boltTx is a transaction on a file in the format of raft-boltdb. That library takes a transaction, with its
// two syncs, for each value and each batch. Here entries and values can share one.
type boltTx struct{ logs, conf *bbolt.Bucket }

// view runs a transaction that only reads.
func (b *boltStore) view(read func(boltTx) error) error { return b.transact(false, read) }

// update runs a transaction and commits it, also if it has changed nothing.
func (b *boltStore) update(write func(boltTx) error) error { return b.transact(true, write) }

func (b *boltStore) transact(writes bool, run func(boltTx) error) error {
	return b.call(func(db *bbolt.DB) error {
		tx, err := db.Begin(writes)
		if err != nil {
			return err
		}
		// After a panic, DB.Update would walk the damaged file on a goroutine whose own panic ends the process.
		defer func() { _ = tx.Rollback() }() // it fails only after a commit
		if err := run(boltTx{tx.Bucket([]byte(logsBucket)), tx.Bucket([]byte(confBucket))}); err != nil || !writes {
			return err
		}
		return tx.Commit()
	})
}

// createBuckets always commits. So whatever a killed process has left in the page cache is synced before it is used.
func createBuckets(db *bbolt.DB) error {
	tx, err := db.Begin(true)
	if err != nil {
		return err
	}
	defer func() { _ = tx.Rollback() }() // it fails only after a commit
	for _, name := range []string{logsBucket, confBucket} {
		if _, err := tx.CreateBucketIfNotExists([]byte(name)); err != nil {
			return err
		}
	}
	return tx.Commit()
}

// entry reads an entry as it is stored, or returns raft.ErrLogNotFound.
func (tx boltTx) entry(index uint64, into *raft.Log) error {
	stored := tx.logs.Get(number(index))
	if stored == nil {
		return raft.ErrLogNotFound
	}
	return decodeMsgpack(stored, into)
}

// put stores entries, which must be in order, and values.
func (tx boltTx) put(entries []*raft.Log, values map[string][]byte) error {
	var handle codec.MsgpackHandle
	for _, e := range entries {
		var encoded bytes.Buffer
		if err := codec.NewEncoder(&encoded, &handle).Encode(e); err != nil {
			return err
		}
		if err := tx.logs.Put(number(e.Index), encoded.Bytes()); err != nil {
			return err
		}
	}
	for _, key := range slices.Sorted(maps.Keys(values)) {
		if err := tx.conf.Put([]byte(key), values[key]); err != nil {
			return fmt.Errorf("store %s: %w", key, err)
		}
	}
	return nil
}

// deleteValues deletes the keys that exist.
func (tx boltTx) deleteValues(keys []string) (err error) {
	for _, key := range keys {
		err = errors.Join(err, tx.conf.Delete([]byte(key)))
	}
	return err
}

// indexes returns those of the entries in a range.
func (tx boltTx) indexes(from, to uint64) (found []uint64) {
	cursor := tx.logs.Cursor()
	for key, _ := cursor.Seek(number(from)); key != nil && binary.BigEndian.Uint64(key) <= to; key, _ = cursor.Next() {
		found = append(found, binary.BigEndian.Uint64(key))
	}
	return found
}

// outside returns the indexes of the entries that lie outside a log's bounds.
func (tx boltTx) outside(first, last uint64) []uint64 {
	return slices.Concat(tx.indexes(0, max(first, 1)-1), tx.indexes(last+1, math.MaxUint64))
}

func (tx boltTx) deleteEntries(indexes []uint64) error {
	for _, index := range indexes {
		if err := tx.logs.Delete(number(index)); err != nil {
			return err
		}
	}
	return nil
}

// trim deletes the entries outside a log's bounds. It takes no transaction if there are none.
func (b *boltStore) trim(first, last uint64) error {
	var surplus []uint64
	err := b.view(func(tx boltTx) error {
		surplus = tx.outside(first, last)
		return nil
	})
	if err != nil || len(surplus) == 0 {
		return err
	}
	return b.update(func(tx boltTx) error { return tx.deleteEntries(surplus) })
}
