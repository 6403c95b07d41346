// Package nft maintains one nftables table.
//
// A Table is the desired content, which planners compute without reading the kernel. A Writer compares it
// with what it wrote last, and sends the difference. Only Kept maps are read back, because dumps are slow.
//
// Invariant: the kernel holds either the previous Table or the next one, never a part of a change, which
// could bypass a NetworkPolicy. Each change is one transaction. A difference is sent only while the
// kernel's content is known. After an error or a foreign change the whole table is replaced, also in one
// transaction.
//
// From github.com/google/nftables it uses only the rule expressions, and it encodes the messages itself.
// The library cannot create an owned table, does not split long element lists, and requests an
// acknowledgement for each message, which overflows the socket buffer in a large transaction.
package nft

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"slices"
	"time"

	"github.com/google/nftables/expr"
)

// Table is what a table holds. Names are unique among sets and among chains. It
// must not be changed once it was given to a Writer.
type Table struct {
	Sets   []Set
	Chains []Chain
}

// Set is a named set, or a map, which has data for each key.
type Set struct {
	Name string
	// Key are the fields of an element's key, Data those of a map's data. Each
	// is padded to a multiple of four bytes.
	Key, Data []Type
	// Verdicts makes a verdict map, whose data are the chains that packets go to.
	Verdicts bool
	// Interval makes a set of address ranges, with the last address in Data. The first is
	// the key, or its last field, whose others are single values.
	Interval bool
	// Counted gives each element a packet counter.
	Counted bool
	// Timeout makes a dynamic set, which rules add to. Its elements expire after this time, and there are
	// at most Size of them.
	Timeout time.Duration
	Size    uint32
	// Kept is for a map with a Timeout: its elements survive a replacement of the table.
	Kept bool
	// Elements are in the order of Sort, no two with the same key.
	Elements []Element
}

// Type is a kind of field, by the number that the nft program knows it by.
type Type uint32

// The types of fields.
const (
	Address  Type = 7  // of IPv4
	Address6 Type = 8  // of IPv6
	Protocol Type = 12 // of the transport, in the first byte
	Port     Type = 13 // in the first two bytes
	Number   Type = 19 // in the machine's byte order
	Link     Type = 20 // the index of an interface, in the machine's byte order
)

// size is how many bytes a field uses.
func (t Type) size() uint32 {
	switch t {
	case Address6:
		return 16
	case Protocol:
		return 1
	case Port:
		return 2
	}
	return 4
}

// Chain is a list of rules. With a Hook it is a base chain; otherwise other chains jump to it.
type Chain struct {
	Name  string
	Hook  *Hook
	Rules []Rule
}

// Hook says where in the kernel a chain is entered: Type is "nat" or "filter",
// Number one of unix.NF_INET_*.
type Hook struct {
	Type     string
	Number   uint32
	Priority int32
}

// Rule is a sequence of matches and statements.
type Rule []expr.Any

// OriginalDestination loads a connection's destination before DNAT (ct original daddr). The nft program
// aborts when it lists the equivalent that package expr offers.
type OriginalDestination struct {
	expr.Any // nil; embedded only to implement the interface
	Register uint32
}

// ReplyDestination loads a connection's source after SNAT (ct reply daddr).
type ReplyDestination OriginalDestination

// Chained returns the data of a map with verdicts that send packets to a chain,
// whose name has at most 15 bytes.
func Chained(name string) (data [16]byte) {
	copy(data[:15], name)
	return data
}

// ChainedFor is Chained for an element whose counter belongs to one owner. The chain's name has at most 7
// bytes. When the key gets another owner, the element is replaced, which resets the counter.
func ChainedFor(owner, name string) (data [16]byte) {
	sum := sha256.Sum256([]byte(owner))
	copy(data[:7], name)
	copy(data[8:], sum[:]) // the kernel is told the name alone
	return data
}

func chainOf(data [16]byte) string {
	name, _, _ := bytes.Cut(data[:], []byte{0})
	return string(name)
}

// Native returns a number as the machine's registers hold it.
func Native(n uint32) []byte { return binary.NativeEndian.AppendUint32(nil, n) }

func byName[T any](list []T, name func(*T) string) map[string]*T {
	m := make(map[string]*T, len(list))
	for i := range list {
		m[name(&list[i])] = &list[i]
	}
	return m
}

func setName(s *Set) string     { return s.Name }
func chainName(c *Chain) string { return c.Name }

// KeySize is the length of its keys, in bytes.
func (s *Set) KeySize() uint32 { return length(s.Key) }

// ranged says that a set has ranges beside fields with single values.
func (s *Set) ranged() bool { return s.Interval && len(s.Key) > 1 }

// compatible reports whether two sets have the same definition.
func (s *Set) compatible(o *Set) bool {
	return slices.Equal(s.Key, o.Key) && slices.Equal(s.Data, o.Data) &&
		s.Verdicts == o.Verdicts && s.Interval == o.Interval && s.Counted == o.Counted && s.Timeout == o.Timeout && s.Size == o.Size
}

func (h *Hook) equal(o *Hook) bool { return h == o || h != nil && o != nil && *h == *o }
