// Package nft keeps one table of the kernel's packet filter, nf_tables.
//
// What the table should hold is a value, Table, which planners make without
// knowing what is there. A Writer compares it with what it wrote last and sends
// the difference in one transaction; after any doubt or error it replaces the
// whole table, in one transaction too. So no packet ever meets half of a change,
// and only Kept maps are read back, which the kernel does slowly.
//
// Of github.com/google/nftables it uses the expressions that rules are made of.
// The messages around them it writes itself: the library cannot make a table
// that belongs to its owner, splits no long list of elements, and asks for an
// answer to each message, which large transactions have no room for.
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
	// Verdicts makes a map whose data are the names of chains, where packets go.
	Verdicts bool
	// Interval makes a set of address ranges, with the last address in Data. The first is
	// the key, or its last field, whose others are single values.
	Interval bool
	// Counted has packets counted for each element.
	Counted bool
	// Timeout makes a set that rules add to: each element goes when so much time has passed,
	// and there are at most Size of them.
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

// Chain is a list of rules. With a hook packets enter it, others are for
// verdicts of other chains.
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

// Rule is what a packet is looked at for, and what becomes of it.
type Rule []expr.Any

// OriginalDestination loads the address that a connection was for at first. The nft program
// ends itself when it has to print the one expression for this that expr has.
type OriginalDestination struct {
	expr.Any // none: it makes this one
	Register uint32
}

// Chained returns the data of a map with verdicts that send packets to a chain,
// whose name has at most 15 bytes.
func Chained(name string) (data [16]byte) {
	copy(data[:15], name)
	return data
}

// ChainedFor is Chained for an element that counts for one owner, whose chain's name has at most
// 7 bytes. When its key gets another owner, it is written anew, and counts from zero.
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

// alike says that one set can take the elements of the other.
func (s *Set) alike(o *Set) bool {
	return slices.Equal(s.Key, o.Key) && slices.Equal(s.Data, o.Data) &&
		s.Verdicts == o.Verdicts && s.Interval == o.Interval && s.Counted == o.Counted && s.Timeout == o.Timeout && s.Size == o.Size
}

func (h *Hook) equal(o *Hook) bool { return h == o || h != nil && o != nil && *h == *o }
