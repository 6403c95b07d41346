package nft

import (
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"
)

// keptElement is an element that a rule has added.
type keptElement struct {
	Element
	milliseconds uint64 // until it expires
}

// pruneMargin is the least time that Prune allows for its transaction.
const pruneMargin = 500 * time.Millisecond

// Prune removes the elements of a Kept map that keep rejects. It follows a successful Sync.
// It leaves those that are about to expire, and may miss some while the map changes.
func (w *Writer) Prune(name string, keep func(Element) bool) error {
	s, began := byName(w.applied.Sets, setName)[name], time.Now()
	list, err := w.read(s)
	if err != nil {
		return errors.Join(err, w.Close())
	}
	// An element that expires before its deletion fails the transaction. Deleting is faster than reading.
	soon := uint64((2*time.Since(began) + pruneMargin).Milliseconds())
	var stale []Element
	for _, e := range list {
		if !keep(e.Element) && e.milliseconds > soon {
			stale = append(stale, e.Element)
		}
	}
	if len(stale) == 0 {
		return nil
	}
	b := newBatch(w.family, w.name)
	b.add([]change{{do: deleteElements, set: s, elements: stale}})
	return w.commit(b, w.applied)
}

// carryOver adds the present elements of a Kept map, with their remaining time, to a transaction
// that replaces the table. What rules add between this call and the commit is lost.
func (w *Writer) carryOver(b *batch, s *Set) error {
	list, err := w.read(s)
	b.addKept(s, list)
	return err
}

func (b *batch) addKept(s *Set, list []keptElement) {
	for chunk := range slices.Chunk(list, 512) { // fits listLimit
		b.message(unix.NFT_MSG_NEWSETELEM, unix.NLM_F_CREATE)
		b.text(unix.NFTA_SET_ELEM_LIST_SET, s.Name)
		at := b.open(unix.NFTA_SET_ELEM_LIST_ELEMENTS)
		for _, e := range chunk {
			key, data := e.WholeKey(), e.WholeData()
			b.nest(unix.NFTA_LIST_ELEM, func() {
				b.value(unix.NFTA_SET_ELEM_KEY, key[:length(s.Key)])
				b.value(unix.NFTA_SET_ELEM_DATA, data[:length(s.Data)])
				b.bytes(unix.NFTA_SET_ELEM_TIMEOUT, binary.BigEndian.AppendUint64(nil, max(e.milliseconds, 10))) // less than a jiffy means never
			})
		}
		b.close(at)
	}
}

// read lists a map's elements in the kernel. A missing map has none.
func (w *Writer) read(s *Set) ([]keptElement, error) {
	query := &batch{table: w.name, family: w.family}
	query.message(unix.NFT_MSG_GETSETELEM, 0)
	query.text(unix.NFTA_SET_ELEM_LIST_SET, s.Name)
	parts, err := w.dump(netlink.Message{
		Header: netlink.Header{Type: unix.NFNL_SUBSYS_NFTABLES<<8 | unix.NFT_MSG_GETSETELEM, Flags: netlink.Request | netlink.Dump},
		Data:   query.data[unix.NLMSG_HDRLEN:],
	})
	if errors.Is(err, unix.ENOENT) {
		return nil, nil
	}
	found := map[Element]keptElement{} // a dump of a changing map repeats keys
	for _, part := range parts {
		err = errors.Join(err, decodeElements(part.Data[min(4, len(part.Data)):], func(e keptElement) {
			if e.milliseconds > 0 && len(found) < int(s.Size) {
				found[e.WithoutData()] = e
			}
		}))
	}
	if err != nil {
		return nil, fmt.Errorf("read map %s: %w", s.Name, err)
	}
	return slices.Collect(maps.Values(found)), nil
}

// dump is Execute with large messages. The kernel walks the map from its start for each message,
// and sizes messages by the largest buffer that the socket was read with.
func (w *Writer) dump(query netlink.Message) ([]netlink.Message, error) {
	raw, err := w.conn.SyscallConn()
	if err != nil {
		return nil, err
	}
	if _, err := w.conn.Send(query); err != nil {
		return nil, err
	}
	var failed error
	err = raw.Read(func(fd uintptr) bool {
		_, _, failed = unix.Recvfrom(int(fd), make([]byte, 32<<10), unix.MSG_PEEK)
		return !errors.Is(failed, unix.EAGAIN)
	})
	if err := errors.Join(err, failed); err != nil {
		return nil, err
	}
	return w.conn.Receive()
}

// decodeElements decodes one message of a dump.
func decodeElements(message []byte, add func(keptElement)) error {
	d, err := netlink.NewAttributeDecoder(message)
	if err != nil {
		return err
	}
	d.ByteOrder = binary.BigEndian
	for d.Next() {
		if d.Type() == unix.NFTA_SET_ELEM_LIST_ELEMENTS {
			eachNested(d, func(d *netlink.AttributeDecoder) { add(decodeElement(d)) })
		}
	}
	return d.Err()
}

func decodeElement(d *netlink.AttributeDecoder) (e keptElement) {
	eachNested(d, func(d *netlink.AttributeDecoder) {
		switch d.Type() {
		case unix.NFTA_SET_ELEM_KEY:
			eachNested(d, func(d *netlink.AttributeDecoder) { e.setKey(d.Bytes()) })
		case unix.NFTA_SET_ELEM_DATA:
			eachNested(d, func(d *netlink.AttributeDecoder) { e.setData(d.Bytes()) })
		case unix.NFTA_SET_ELEM_EXPIRATION:
			e.milliseconds = d.Uint64()
		}
	})
	return e
}

// eachNested visits the attributes inside the current one. Errors go to d.Err.
func eachNested(d *netlink.AttributeDecoder, visit func(*netlink.AttributeDecoder)) {
	d.Nested(func(inner *netlink.AttributeDecoder) error {
		for inner.Next() {
			visit(inner)
		}
		return nil
	})
}
