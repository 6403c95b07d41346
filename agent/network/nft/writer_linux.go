package nft

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"
)

var (
	// ErrMissing is returned where the kernel has no nf_tables.
	ErrMissing = errors.New("the kernel has no nf_tables: load the module nf_tables, or use a kernel with CONFIG_NF_TABLES, CONFIG_NF_TABLES_IPV4, CONFIG_NF_TABLES_IPV6, CONFIG_NFT_NAT, CONFIG_NFT_MASQ and CONFIG_NFT_REJECT")
	// ErrOwned is returned while another process owns the table.
	ErrOwned = errors.New("the table belongs to another process: is a second agent running on this machine?")
)

// NFT_TABLE_F_OWNER and NFT_TABLE_F_PERSIST, which golang.org/x/sys/unix lacks. Only the process that
// created the table can change it, and it stays when that process exits.
const ownerFlag, persistFlag = 0x2, 0x4

// Writer keeps the table of one name and family in one network namespace.
// It is not safe for concurrent use.
//
// Where the kernel can (Linux 6.9), the table belongs to the Writer: others
// neither change nor flush it, and it outlives the process. Elsewhere the Writer
// detects foreign changes by the ruleset's generation ID.
type Writer struct {
	name   string
	family Family
	ns     int
	// plain makes a table that belongs to nobody, as older kernels do.
	plain bool

	conn       *netlink.Conn
	sendBuffer int    // the size of conn's send buffer, in bytes
	applied    *Table // as written last; nil: not known
	owned      bool
	foreign    uint32  // how often others had changed the kernel's rules by then
	commits    *uint32 // the changes by this Writer and its siblings
}

// NewWriter returns a Writer of IPv4 for a network namespace; 0 means that of the
// process. It does nothing yet.
func NewWriter(name string, ns int) *Writer { return &Writer{name: name, ns: ns, commits: new(uint32)} }

// NewPlainWriter returns a Writer that treats the kernel as an older one.
func NewPlainWriter(name string, ns int) *Writer {
	return &Writer{name: name, ns: ns, plain: true, commits: new(uint32)}
}

// Sibling returns a Writer for the table of another family. Siblings are for one caller at a time
// together. They do not take each other's changes for those of another program: on an older kernel,
// each would replace its table whenever the other has.
func (w *Writer) Sibling(f Family) *Writer {
	return &Writer{name: w.name, family: f, ns: w.ns, plain: w.plain, commits: w.commits}
}

// Close gives up ownership of the table, and leaves its content.
func (w *Writer) Close() error {
	w.applied, w.owned = nil, false
	if w.conn == nil {
		return nil
	}
	err := w.conn.Close()
	w.conn = nil
	return err
}

// Owned says that nobody else can change the table.
func (w *Writer) Owned() bool { return w.owned }

// Sync makes the table hold want. It reports whether it replaced the whole table, as it does at first and
// whenever the kernel's content is unknown.
func (w *Writer) Sync(want *Table) (replaced bool, err error) {
	if err := w.open(); err != nil {
		return false, err
	}
	if !w.owned && w.applied != nil {
		now, err := w.generation()
		if err != nil {
			return false, errors.Join(err, w.Close())
		}
		if now-*w.commits != w.foreign {
			w.applied = nil
		}
	}
	if w.applied != nil {
		steps, ok := diff(w.applied, want)
		if ok && len(steps) == 0 {
			return false, nil
		}
		if ok {
			b := newBatch(w.family, w.name)
			b.add(steps)
			if err := w.commit(b, want); err == nil {
				return false, nil
			}
			if err := w.open(); err != nil {
				return false, err
			}
		}
	}
	return true, w.replace(want)
}

// Remove deletes the table. A missing table is not an error.
func (w *Writer) Remove() error {
	if err := w.open(); errors.Is(err, ErrMissing) {
		return nil
	} else if err != nil {
		return err
	}
	b := newBatch(w.family, w.name)
	b.message(unix.NFT_MSG_NEWTABLE, unix.NLM_F_CREATE) // what is missing cannot be deleted
	b.message(unix.NFT_MSG_DELTABLE, 0)
	return errors.Join(w.commit(b, nil), w.Close())
}

// replace deletes and recreates the table in one transaction.
func (w *Writer) replace(want *Table) error {
	if !w.plain {
		err := w.fill(want, ownerFlag|persistFlag)
		if !errors.Is(err, unix.EOPNOTSUPP) {
			w.owned = err == nil
			return err
		}
		if err := w.open(); err != nil {
			return err
		}
	}
	// With the owner flag alone, the kernel would delete the table when the process exits.
	err := w.fill(want, 0)
	w.plain = w.plain || err == nil
	w.owned = false
	return err
}

func (w *Writer) fill(want *Table, flags uint32) error {
	b := newBatch(w.family, w.name)
	b.message(unix.NFT_MSG_NEWTABLE, unix.NLM_F_CREATE)
	b.message(unix.NFT_MSG_DELTABLE, 0)
	b.message(unix.NFT_MSG_NEWTABLE, unix.NLM_F_CREATE)
	b.number(unix.NFTA_TABLE_FLAGS, flags)
	steps, _ := diff(&Table{}, want)
	b.add(steps)
	for i := range want.Sets {
		if s := &want.Sets[i]; s.Kept {
			b.err = errors.Join(b.err, w.carryOver(b, s))
		}
	}
	return w.commit(b, want)
}

// commit sends a transaction. After an error the kernel's content counts as unknown.
func (w *Writer) commit(b *batch, want *Table) error {
	data := b.end()
	err := b.err
	var before uint32
	if err == nil && !w.owned {
		before, err = w.generation()
	}
	if err == nil {
		err = w.send(data)
	}
	if err != nil {
		w.applied = nil
		if errors.Is(err, unix.EPERM) {
			err = errors.Join(ErrOwned, err)
		}
		return errors.Join(fmt.Errorf("write table %s %s: %w", w.family.Keyword(), w.name, err), w.Close())
	}
	w.applied, w.foreign = want, before-*w.commits // the next Sync detects a concurrent foreign change
	*w.commits++
	return nil
}

// open opens the netlink socket. Ownership of the table lasts as long as the socket.
func (w *Writer) open() error {
	if w.conn != nil {
		return nil
	}
	c, err := netlink.Dial(unix.NETLINK_NETFILTER, &netlink.Config{NetNS: w.ns})
	if errors.Is(err, unix.EPROTONOSUPPORT) {
		return ErrMissing
	}
	if err != nil {
		return fmt.Errorf("open nf_tables: %w", err)
	}
	w.conn, w.sendBuffer = c, 0
	if _, err := w.generation(); err != nil {
		return errors.Join(err, w.Close())
	}
	return nil
}

// send writes a whole transaction, and reads its one acknowledgement.
func (w *Writer) send(data []byte) error {
	// The transaction must fit into the send buffer, with some overhead.
	if size := len(data) + len(data)/8 + 1<<16; size > w.sendBuffer {
		if err := w.conn.SetWriteBuffer(size); err != nil {
			return fmt.Errorf("grow the netlink buffer to %d bytes: %w", len(data), err)
		}
		w.sendBuffer = size
	}
	raw, err := w.conn.SyscallConn()
	if err != nil {
		return err
	}
	var failed error
	err = raw.Write(func(fd uintptr) bool {
		failed = unix.Sendto(int(fd), data, 0, &unix.SockaddrNetlink{Family: unix.AF_NETLINK})
		return !errors.Is(failed, unix.EAGAIN)
	})
	if err := errors.Join(err, failed); err != nil {
		return err
	}
	_, err = w.conn.Receive()
	return err
}

// generation returns the ruleset's generation ID, which every program's commits increment.
func (w *Writer) generation() (uint32, error) {
	replies, err := w.conn.Execute(netlink.Message{
		Header: netlink.Header{Type: unix.NFNL_SUBSYS_NFTABLES<<8 | unix.NFT_MSG_GETGEN, Flags: netlink.Request},
		Data:   make([]byte, 4), // struct nfgenmsg
	})
	if errors.Is(err, unix.EINVAL) || errors.Is(err, unix.EOPNOTSUPP) {
		return 0, ErrMissing // the kernel lacks this subsystem
	}
	if err != nil {
		return 0, fmt.Errorf("query nf_tables: %w", err)
	}
	for _, m := range replies {
		if len(m.Data) < 4 {
			continue
		}
		d, err := netlink.NewAttributeDecoder(m.Data[4:])
		if err != nil {
			return 0, fmt.Errorf("query nf_tables: %w", err)
		}
		d.ByteOrder = binary.BigEndian
		for d.Next() {
			if d.Type() == unix.NFTA_GEN_ID {
				return d.Uint32(), nil
			}
		}
	}
	return 0, errors.New("query nf_tables: no response")
}
