// Package keycheck tells damaged data from damaged data keys.
package keycheck

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"

	"github.com/shepherd-project/shepherd/cluster/seal"
	"github.com/shepherd-project/shepherd/fsm"
)

// Check decrypts entries and snapshots, and tells from the results whether they or the data
// keys are damaged. Not for concurrent use.
type Check struct {
	ring           *seal.Ring
	opener         seal.Opener
	opened, failed map[uint32]int // by key
}

// New returns a Check that has decrypted nothing yet.
func New(ring *seal.Ring) *Check {
	return &Check{ring: ring, opened: map[uint32]int{}, failed: map[uint32]int{}}
}

func (k *Check) count(key uint32, err error) error {
	if err == nil {
		k.opened[key]++
	} else if errors.Is(err, seal.ErrDamaged) || errors.Is(err, seal.ErrNoKey) {
		k.failed[key]++
	}
	return err
}

// VerifyEntry decrypts a command.
func (k *Check) VerifyEntry(data []byte) error {
	_, err := k.opener.Open(data, k.ring.Get)
	return k.count(seal.KeyOf(data), err)
}

// VerifySnapshot reads a snapshot to its end. One that is not encrypted has to be decoded.
func (k *Check) VerifySnapshot(r io.Reader) error {
	var key uint32
	plain, err := seal.NewReader(r, func(id uint32) (seal.Key, bool) {
		key = id
		return k.ring.Get(id)
	})
	if err == nil && key == 0 {
		err = fsm.New(fsm.DefaultConfig()).Restore(io.NopCloser(plain))
		if errors.Is(err, fsm.ErrUnknownVersion) {
			err = nil // the start says that this build is too old
		}
	}
	if err == nil {
		_, err = io.Copy(io.Discard, plain)
	}
	return k.count(key, err)
}

// Verdict returns an error if a key decrypts nothing of what was encrypted with it.
func (k *Check) Verdict() error {
	for _, key := range slices.Sorted(maps.Keys(k.failed)) {
		if k.opened[key] > 0 {
			continue
		}
		if _, ok := k.ring.Get(key); !ok {
			return fmt.Errorf("it lacks key %d, which %d log entries or snapshots need", key, k.failed[key])
		}
		return fmt.Errorf("its key %d decrypts none of the %d log entries or snapshots that name it", key, k.failed[key])
	}
	return nil
}
