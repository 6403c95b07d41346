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

// Flags of a table, which golang.org/x/sys/unix does not name: nobody but the
// process that made it changes it, and it stays when that process ends.
const ownerFlag, persistFlag = 0x2, 0x4

// Writer keeps the table of one name and family in one network namespace.
// Its methods are for one caller at a time.
//
// Where the kernel can (Linux 6.9), the table belongs to the Writer: others
// neither change nor flush it, and it outlives the process. Elsewhere the Writer
// notices by the kernel's count of changes that somebody was there.
type Writer struct {
	name   string
	family Family
	ns     int
	// plain makes a table that belongs to nobody, as older kernels do.
	plain bool

	conn    *netlink.Conn
	room    int    // of its buffer, in bytes
	held    *Table // as written last; nil: not known
	owned   bool
	foreign uint32  // how often others had changed the kernel's rules by then
	commits *uint32 // the changes by this Writer and its siblings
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

// Close gives the table up, which stays as it is.
func (w *Writer) Close() error {
	w.held, w.owned = nil, false
	if w.conn == nil {
		return nil
	}
	err := w.conn.Close()
	w.conn = nil
	return err
}

// Owned says that nobody else can change the table.
func (w *Writer) Owned() bool { return w.owned }

// Sync makes the table hold want. It reports whether everything was written anew,
// as it is at first and after any doubt.
func (w *Writer) Sync(want *Table) (anew bool, err error) {
	if err := w.open(); err != nil {
		return false, err
	}
	if !w.owned && w.held != nil {
		now, err := w.count()
		if err != nil {
			return false, errors.Join(err, w.Close())
		}
		if now-*w.commits != w.foreign {
			w.held = nil
		}
	}
	if w.held != nil {
		steps, ok := diff(w.held, want)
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

// Remove deletes the table. None there is no error.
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

// replace writes everything anew.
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
	// Owner alone would take the table away with its process.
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

// commit sends a transaction. After an error nothing is known any more.
func (w *Writer) commit(b *batch, want *Table) error {
	data := b.end()
	err := b.err
	var before uint32
	if err == nil && !w.owned {
		before, err = w.count()
	}
	if err == nil {
		err = w.send(data)
	}
	if err != nil {
		w.held = nil
		if errors.Is(err, unix.EPERM) {
			err = errors.Join(ErrOwned, err)
		}
		return errors.Join(fmt.Errorf("write table %s %s: %w", w.family.Keyword(), w.name, err), w.Close())
	}
	w.held, w.foreign = want, before-*w.commits // another's change meanwhile makes it more
	*w.commits++
	return nil
}

// open makes the connection, whose end would also be that of the ownership.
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
	w.conn, w.room = c, 0
	if _, err := w.count(); err != nil {
		return errors.Join(err, w.Close())
	}
	return nil
}

// send hands over a whole transaction, which has one answer.
func (w *Writer) send(data []byte) error {
	// The kernel copies it into one buffer, for which it wants some room more.
	if room := len(data) + len(data)/8 + 1<<16; room > w.room {
		if err := w.conn.SetWriteBuffer(room); err != nil {
			return fmt.Errorf("grow the netlink buffer to %d bytes: %w", len(data), err)
		}
		w.room = room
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

// count returns how often the kernel's rules were changed, whoever did it.
func (w *Writer) count() (uint32, error) {
	answers, err := w.conn.Execute(netlink.Message{
		Header: netlink.Header{Type: unix.NFNL_SUBSYS_NFTABLES<<8 | unix.NFT_MSG_GETGEN, Flags: netlink.Request},
		Data:   make([]byte, 4), // struct nfgenmsg
	})
	if errors.Is(err, unix.EINVAL) || errors.Is(err, unix.EOPNOTSUPP) {
		return 0, ErrMissing // nobody serves this part of netfilter
	}
	if err != nil {
		return 0, fmt.Errorf("query nf_tables: %w", err)
	}
	for _, m := range answers {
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
