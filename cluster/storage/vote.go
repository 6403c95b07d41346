package storage

import (
	"errors"
	"maps"
	"reflect"

	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.etcd.io/bbolt"
)

// SetVote stores a vote in one transaction, and raises the stored term to the vote's.
// The files must be OnDisk.
//
// Invariant: the stored candidate always belongs to the stored vote's term. With separate writes, a crash
// could pair the new term with an earlier candidate, which would then count as voted for in that term.
func (s *Files) SetVote(term uint64, candidate []byte) error {
	defer s.Calls.begin("Set")()
	f := s.file
	values := map[string][]byte{keyVoteTerm: withTrailer(keyVoteTerm, number(term)), keyCandidate: withTrailer(keyCandidate, candidate)}
	return f.write(func(store *raftboltdb.BoltStore) error {
		stored, err := f.GetUint64([]byte(KeyTerm))
		if err != nil && !errors.Is(err, raftboltdb.ErrKeyNotFound) {
			return err
		}
		if stored < term {
			values[KeyTerm] = withTrailer(KeyTerm, number(term))
		}
		return database(store).Update(func(tx *bbolt.Tx) error {
			for _, key := range []string{KeyTerm, keyVoteTerm, keyCandidate} {
				if value, ok := values[key]; ok {
					if err := tx.Bucket([]byte(confBucket)).Put([]byte(key), value); err != nil {
						return err
					}
				}
			}
			return nil
		})
	}, func() { maps.Copy(f.values, values) })
}

// database returns a store's bbolt handle. raft-boltdb does not export it, and writes only one
// value in a transaction. A test checks the field's type.
func database(store *raftboltdb.BoltStore) *bbolt.DB {
	return (*bbolt.DB)(reflect.ValueOf(store).Elem().FieldByName("conn").UnsafePointer())
}
