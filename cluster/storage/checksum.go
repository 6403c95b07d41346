package storage

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"slices"

	"github.com/hashicorp/go-msgpack/v2/codec"
	"github.com/hashicorp/raft"
)

// Log format 2 appends a trailer to each entry's Extensions, to each number in the stable
// store and to the vote: sumMagic and a CRC-32C. It stays in this server's file, and is never
// sent. Builds that know only format 1 ignore it, so a server can be downgraded. Entries and
// values without a trailer are theirs, and get the checks of checkLegacy.
const (
	sumMagic = "\x00crc"
	sumSize  = len(sumMagic) + 4
)

// The keys that Raft keeps its vote under.
const (
	keyVoteTerm  = "LastVoteTerm"
	keyCandidate = "LastVoteCand"
)

var (
	castagnoli  = crc32.MakeTable(crc32.Castagnoli)
	errChecksum = errors.New("checksum mismatch")
)

// Verifier authenticates encrypted data, which only the owner of the data keys can.
type Verifier interface {
	// VerifyEntry returns an error if a command does not decrypt.
	VerifyEntry(data []byte) error
}

func trailer(parts ...[]byte) []byte {
	var sum uint32
	for _, p := range parts {
		sum = crc32.Update(sum, castagnoli, p)
	}
	return binary.BigEndian.AppendUint32([]byte(sumMagic), sum)
}

// entryTrailer covers every field of an entry.
func entryTrailer(e *raft.Log) []byte {
	head := make([]byte, 0, 48)
	for _, n := range []uint64{e.Index, e.Term, uint64(e.Type), uint64(len(e.Data)), uint64(e.AppendedAt.Unix()), uint64(e.AppendedAt.Nanosecond())} {
		head = binary.BigEndian.AppendUint64(head, n)
	}
	return trailer(head, e.Data, e.Extensions)
}

// withTrailers returns copies of the entries as they are stored.
func withTrailers(entries []*raft.Log) []*raft.Log {
	stored := make([]*raft.Log, len(entries))
	for i, e := range entries {
		c := *e
		c.Extensions = slices.Concat(e.Extensions, entryTrailer(e))
		stored[i] = &c
	}
	return stored
}

// checkEntry verifies an entry that was stored under the index, and removes its trailer.
//
// Invariant: an entry that fails its checksum is neither applied nor sent. Raft compares only indexes and
// terms, so a leader would copy a damaged command to its followers, and all would agree on it. The
// checksum covers the index, so a sound entry in the wrong place fails too.
func checkEntry(index uint64, e *raft.Log, v Verifier) error {
	if e.Index != index {
		return fmt.Errorf("it has the index %d", e.Index)
	}
	if len(e.Extensions) == 0 {
		return checkLegacy(e, v)
	}
	own := max(len(e.Extensions)-sumSize, 0)
	stored := e.Extensions[own:]
	if e.Extensions = e.Extensions[:own]; own == 0 {
		e.Extensions = nil
	}
	if !bytes.Equal(stored, entryTrailer(e)) {
		return errChecksum
	}
	return nil
}

// checkLegacy verifies what an entry without a checksum allows: its type must fit its data,
// and a command must decrypt.
func checkLegacy(e *raft.Log, v Verifier) error {
	empty := len(e.Data) == 0
	switch {
	case e.Term == 0:
		return errors.New("it has no term")
	case e.Type == raft.LogCommand && !empty && v != nil:
		return v.VerifyEntry(e.Data)
	case e.Type == raft.LogCommand && !empty, (e.Type == raft.LogNoop || e.Type == raft.LogBarrier) && empty:
		return nil
	case e.Type == raft.LogConfiguration:
		_, err := decodeConfiguration(e.Data)
		return err
	}
	return fmt.Errorf("its type %d does not fit its %d bytes of data", e.Type, len(e.Data))
}

// decodeConfiguration is raft.DecodeConfiguration without the panic.
func decodeConfiguration(data []byte) (c raft.Configuration, err error) {
	if err := decodeMsgpack(data, &c); err != nil {
		return c, err
	}
	if len(c.Servers) == 0 {
		return c, errors.New("its configuration has no servers")
	}
	return c, nil
}

// decodeMsgpack decodes as raft-boltdb does.
func decodeMsgpack(data []byte, into any) error {
	return codec.NewDecoder(bytes.NewReader(data), &codec.MsgpackHandle{}).Decode(into)
}

// withTrailer returns a value of the stable store as it is stored. The checksum covers the key.
func withTrailer(key string, value []byte) []byte {
	return slices.Concat(value, trailer([]byte(key), value))
}

func number(n uint64) []byte { return binary.BigEndian.AppendUint64(nil, n) }

// checkValue verifies a stored value, and returns it without its trailer.
func checkValue(key string, stored []byte) ([]byte, error) {
	own := max(len(stored)-sumSize, 0)
	if bytes.Equal(stored[own:], trailer([]byte(key), stored[:own])) {
		return stored[:own], nil
	}
	switch {
	case bytes.HasPrefix(stored[own:], []byte(sumMagic)) && own > 0,
		key == keyCandidate && bytes.ContainsFunc(stored, func(r rune) bool { return r < ' ' }),
		(key == KeyTerm || key == keyVoteTerm || key == keyCommitted) && len(stored) != 8:
		return nil, fmt.Errorf("value %q: %w", key, errChecksum)
	}
	return stored, nil
}
