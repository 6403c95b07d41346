package nft

import (
	"bytes"
	"encoding/binary"
	"net/netip"
	"slices"
)

const (
	// registerSize is the unit of keys and data: each field is padded to it.
	registerSize = 4
	// The longest key has two IPv6 addresses and two short fields, the longest data one of each.
	maxKey, maxData = 40, 20
)

// Element is a key with its data. What the fields do not use is zero. Key and Data are the first 16
// bytes of each, which is all that IPv4 needs. Fields makes elements of any size.
type Element struct {
	Key, Data [16]byte

	keyRest  [maxKey - 16]byte
	dataRest [maxData - 16]byte
}

// WholeKey returns all bytes of the key.
func (e *Element) WholeKey() (key [maxKey]byte) {
	copy(key[copy(key[:], e.Key[:]):], e.keyRest[:])
	return key
}

// WholeData returns all bytes of the data.
func (e *Element) WholeData() (data [maxData]byte) {
	copy(data[copy(data[:], e.Data[:]):], e.dataRest[:])
	return data
}

// WithoutData returns the element of a set with the same key.
func (e Element) WithoutData() Element { return Element{Key: e.Key, keyRest: e.keyRest} }

func (e *Element) setKey(key []byte)   { copy(e.keyRest[:], key[copy(e.Key[:], key):]) }
func (e *Element) setData(data []byte) { copy(e.dataRest[:], data[copy(e.Data[:], data):]) }

// Fields builds a key or data: each method returns a copy with one more field.
type Fields struct {
	bytes [maxKey]byte
	size  int
}

// At returns the fields that begin with an address.
func At(ip netip.Addr) Fields { return Fields{}.Address(ip) }

// Address appends an address of either family.
func (f Fields) Address(ip netip.Addr) Fields {
	b := ip.As16()
	f.size += copy(f.bytes[f.size:], b[16-FamilyOf(ip).Size():])
	return f
}

// Protocol appends an IP protocol number.
func (f Fields) Protocol(protocol uint8) Fields {
	f.bytes[f.size] = protocol
	f.size += registerSize
	return f
}

// Port appends a port.
func (f Fields) Port(port uint16) Fields {
	binary.BigEndian.PutUint16(f.bytes[f.size:], port)
	f.size += registerSize
	return f
}

// Number appends a number.
func (f Fields) Number(n uint32) Fields {
	binary.NativeEndian.PutUint32(f.bytes[f.size:], n)
	f.size += registerSize
	return f
}

// Element returns the element of a set with this key.
func (f Fields) Element() (e Element) {
	e.setKey(f.bytes[:])
	return e
}

// With returns the element of a map with this key, or an interval that ends at data.
func (f Fields) With(data Fields) Element {
	e := f.Element()
	e.setData(data.bytes[:])
	return e
}

// To returns the element of a map of verdicts with this key; see Chained.
func (f Fields) To(chain [16]byte) Element {
	e := f.Element()
	e.Data = chain
	return e
}

// Sort puts elements in the order that sets need. Of those with the same key it
// keeps the first.
func Sort(list []Element) []Element {
	if !slices.IsSortedFunc(list, Compare) {
		slices.SortStableFunc(list, Compare)
	}
	return slices.CompactFunc(list, func(a, b Element) bool { return a.Key == b.Key && a.keyRest == b.keyRest })
}

// Compare orders elements by their keys.
func Compare(a, b Element) int {
	if order := bytes.Compare(a.Key[:], b.Key[:]); order != 0 {
		return order
	}
	return bytes.Compare(a.keyRest[:], b.keyRest[:])
}
