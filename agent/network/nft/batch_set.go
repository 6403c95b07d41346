package nft

import (
	"encoding/binary"

	"golang.org/x/sys/unix"
)

// What golang.org/x/sys/unix does not name; see linux/netfilter/nf_tables.h.
const (
	typeBits           = 6
	keyOrderBigEndian  = 2
	userKeyByteOrder   = 0
	verdictLength      = 16
	goTo               = -4 // NFT_GOTO
	elementIntervalEnd = unix.NFT_SET_ELEM_INTERVAL_END
	concatenated       = 0x80 // NFT_SET_CONCAT
	descriptionFields  = 2    // NFTA_SET_DESC_CONCAT
	fieldLength        = 1    // NFTA_SET_FIELD_LEN
	elementKeyEnd      = 10   // NFTA_SET_ELEM_KEY_END
)

// addSet describes the fields so that the nft program can print them, too.
func (b *batch) addSet(s *Set) {
	var flags uint32
	if s.Interval {
		flags |= unix.NFT_SET_INTERVAL
	}
	if s.Verdicts || len(s.Data) > 0 {
		flags |= unix.NFT_SET_MAP
	}
	if s.ranged() {
		flags |= concatenated
	}
	if s.Timeout > 0 {
		flags |= unix.NFT_SET_TIMEOUT | unix.NFT_SET_EVAL
	}
	b.message(unix.NFT_MSG_NEWSET, unix.NLM_F_CREATE)
	b.text(unix.NFTA_SET_NAME, s.Name)
	b.number(unix.NFTA_SET_FLAGS, flags)
	b.number(unix.NFTA_SET_KEY_TYPE, typeOf(s.Key))
	b.number(unix.NFTA_SET_KEY_LEN, length(s.Key))
	b.number(unix.NFTA_SET_ID, 1) // only anonymous sets use it, but the kernel requires it
	switch {
	case s.Verdicts:
		b.number(unix.NFTA_SET_DATA_TYPE, unix.NFT_DATA_VERDICT)
		b.number(unix.NFTA_SET_DATA_LEN, verdictLength)
	case len(s.Data) > 0:
		b.number(unix.NFTA_SET_DATA_TYPE, typeOf(s.Data))
		b.number(unix.NFTA_SET_DATA_LEN, length(s.Data))
	}
	if s.ranged() {
		b.nest(unix.NFTA_SET_DESC, func() {
			b.nest(descriptionFields, func() {
				for _, f := range s.Key {
					b.nest(unix.NFTA_LIST_ELEM, func() { b.number(fieldLength, f.size()) })
				}
			})
		})
	}
	if s.Timeout > 0 {
		b.bytes(unix.NFTA_SET_TIMEOUT, binary.BigEndian.AppendUint64(nil, uint64(s.Timeout.Milliseconds())))
		b.nest(unix.NFTA_SET_DESC, func() { b.number(unix.NFTA_SET_DESC_SIZE, s.Size) })
	}
	order := []byte{userKeyByteOrder, 4} // user data that the nft program reads
	b.bytes(unix.NFTA_SET_USERDATA, binary.NativeEndian.AppendUint32(order, keyOrderBigEndian))
}

func typeOf(fields []Type) (t uint32) {
	for _, f := range fields {
		t = t<<typeBits | uint32(f)
	}
	return t
}

// length is that of a key or of data. A single field has its own.
func length(fields []Type) (n uint32) {
	if len(fields) == 1 {
		return fields[0].size()
	}
	for _, f := range fields {
		n += max(f.size(), registerSize)
	}
	return n
}

// elements adds or deletes them, in as many messages as it takes.
func (b *batch) elements(kind, flags uint16, s *Set, list []Element) {
	for len(list) > 0 {
		b.message(kind, flags)
		b.text(unix.NFTA_SET_ELEM_LIST_SET, s.Name)
		at := b.open(unix.NFTA_SET_ELEM_LIST_ELEMENTS)
		for len(list) > 0 && len(b.data)-at < listLimit {
			b.element(kind, s, &list[0])
			list = list[1:]
		}
		b.close(at)
	}
}

func (b *batch) element(kind uint16, s *Set, e *Element) {
	item := b.open(unix.NFTA_LIST_ELEM)
	key, value := e.WholeKey(), e.WholeData()
	b.value(unix.NFTA_SET_ELEM_KEY, key[:length(s.Key)])
	if s.ranged() {
		copy(key[length(s.Key)-b.family.Size():], value[:])
		b.value(elementKeyEnd, key[:length(s.Key)])
	}
	switch {
	case kind == unix.NFT_MSG_DELSETELEM:
	case s.Verdicts:
		data := b.open(unix.NFTA_SET_ELEM_DATA)
		verdict := b.open(unix.NFTA_DATA_VERDICT)
		code := int32(goTo)
		b.number(unix.NFTA_VERDICT_CODE, uint32(code))
		b.text(unix.NFTA_VERDICT_CHAIN, chainOf(e.Data))
		b.close(verdict)
		b.close(data)
	case len(s.Data) > 0:
		b.value(unix.NFTA_SET_ELEM_DATA, value[:length(s.Data)])
	}
	if s.Counted && kind == unix.NFT_MSG_NEWSETELEM {
		counter := b.open(unix.NFTA_SET_ELEM_EXPR)
		b.text(unix.NFTA_EXPR_NAME, "counter")
		b.close(b.open(unix.NFTA_EXPR_DATA))
		b.close(counter)
	}
	b.close(item)
	if after := b.family.Decode(value[:]).Next(); s.Interval && !s.ranged() && after.IsValid() { // none follows the last of all
		item = b.open(unix.NFTA_LIST_ELEM)
		b.number(unix.NFTA_SET_ELEM_FLAGS, elementIntervalEnd)
		b.value(unix.NFTA_SET_ELEM_KEY, after.AsSlice())
		b.close(item)
	}
}

func (b *batch) value(kind uint16, value []byte) {
	at := b.open(kind)
	b.bytes(unix.NFTA_DATA_VALUE, value)
	b.close(at)
}
