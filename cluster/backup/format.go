package backup

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash"
	"io"
	"time"
)

// The format of a backup, version 1:
//
//	"SHEPBKUP"   magic
//	uint32       version, big endian
//	uint32       length of the header
//	header       Header in JSON, readable without the passphrase
//	body         plain, or sealed in chunks (see backup_seal.go)
//	sum          SHA-256 of everything before
//	"SHEPEND\n"  so that a file that was cut short is told from a damaged one
//
// The plain body is a uint32 length, clusterKeys in JSON, and a snapshot of the
// state machine with a checksum and the state's hash of its own.
const (
	magic       = "SHEPBKUP"
	end         = "SHEPEND\n"
	version     = 1
	trailerSize = sha256.Size + len(end)

	maxHeader = 64 << 10
	maxKeys   = 1 << 20
)

var (
	// ErrDamaged is wrapped for a file that is no backup, was cut short
	// or changed.
	ErrDamaged = errors.New("the backup is corrupt")
	// ErrVersion is wrapped for a format that this build does not know.
	ErrVersion = errors.New("unsupported backup format")
	// ErrPassphrase is wrapped when a sealed backup does not open.
	ErrPassphrase = errors.New("the passphrase is wrong")
)

// Header is what everyone may know of a backup.
type Header struct {
	ClusterID string    `json:"clusterID"`
	Server    string    `json:"server"` // the name of the one that made it
	Created   time.Time `json:"created"`
	Revision  uint64    `json:"revision"`
	Epoch     uint64    `json:"epoch"`
	// Namespace is set if the file has only the last state of that deleted namespace; see deleted_format.go.
	Namespace string `json:"namespace,omitempty"`
	// Encryption is nil for a plain backup.
	Encryption *Encryption `json:"encryption,omitempty"`
}

// write writes a whole backup: sealed with the passphrase unless that is
// empty. body writes the plain body. header is a Header without Encryption, or its JSON as a
// server sent it, which keeps the fields of a newer release.
func write(w io.Writer, header any, passphrase []byte, body func(io.Writer) error) error {
	head, key, err := newHead(header, passphrase)
	if err != nil {
		return err
	}
	return writeAfter(w, head, key, body)
}

// newHead returns a backup's bytes before its body, and the key for that body, or nil.
func newHead(header any, passphrase []byte) (head, key []byte, err error) {
	text, err := json.Marshal(header)
	if err == nil && len(passphrase) > 0 {
		e := newEncryption(passphrase)
		if key, err = e.key(passphrase); err == nil {
			text, err = withEncryption(text, e)
		}
	}
	if err != nil {
		return nil, nil, fmt.Errorf("write backup: %w", err)
	}
	head = binary.BigEndian.AppendUint32([]byte(magic), version)
	head = binary.BigEndian.AppendUint32(head, uint32(len(text)))
	return append(head, text...), key, nil
}

// writeAfter is write with the results of newHead. A key must never be used for another body.
func writeAfter(w io.Writer, head, key []byte, body func(io.Writer) error) error {
	sum := sha256.New()
	out := io.MultiWriter(w, sum)
	if _, err := out.Write(head); err != nil {
		return fmt.Errorf("write backup: %w", err)
	}
	if err := writeBody(out, key, head, body); err != nil {
		return fmt.Errorf("write backup: %w", err)
	}
	if _, err := w.Write(append(sum.Sum(nil), end...)); err != nil {
		return fmt.Errorf("write backup: %w", err)
	}
	return nil
}

func withEncryption(header []byte, e *Encryption) (_ []byte, err error) {
	var fields map[string]json.RawMessage
	if err := json.Unmarshal(header, &fields); err != nil || fields == nil {
		return nil, fmt.Errorf("%w: its header is not a JSON object", ErrDamaged)
	}
	if fields["encryption"], err = json.Marshal(e); err != nil {
		return nil, err
	}
	return json.Marshal(fields)
}

func writeBody(out io.Writer, key, head []byte, body func(io.Writer) error) error {
	if key == nil {
		return body(out)
	}
	sealed, err := newSealer(out, key, head)
	if err != nil {
		return err
	}
	if err := body(sealed); err != nil {
		return err
	}
	return sealed.Close()
}

// read reads a whole backup from a stream. body reads the plain body, to
// whatever end it likes; what it has read counts only if the result is nil. A
// nil body reads the header and checks the sum: no passphrase is needed.
func read(r io.Reader, passphrase []byte, body func(Header, json.RawMessage, io.Reader) error) (Header, error) {
	var h Header
	t := newTrailed(r)
	head := make([]byte, len(magic)+8)
	if _, err := io.ReadFull(t, head); err != nil || string(head[:8]) != magic {
		return h, errors.Join(fmt.Errorf("%w: no backup file header", ErrDamaged), ignoreEnd(err))
	}
	if v := binary.BigEndian.Uint32(head[8:]); v != version {
		return h, fmt.Errorf("%w: version %d, this program reads version %d; use the release that wrote it", ErrVersion, v, version)
	}
	size := binary.BigEndian.Uint32(head[12:])
	if size > maxHeader {
		return h, fmt.Errorf("%w: a header of %d bytes", ErrDamaged, size)
	}
	text := make([]byte, size)
	if _, err := io.ReadFull(t, text); err != nil {
		return h, fmt.Errorf("%w: it is truncated", ErrDamaged)
	}
	bad := json.Unmarshal(text, &h) // told once the sum is known to be right
	var err error
	if bad == nil && body != nil {
		err = readBody(t, h, passphrase, append(head, text...), func(r io.Reader) error { return body(h, text, r) })
	}
	if sum := t.check(); sum != nil {
		return h, sum // whatever was wrong in the body has this reason
	}
	if bad != nil {
		return h, fmt.Errorf("%w: its header: %w", ErrDamaged, bad)
	}
	return h, err
}

func readBody(r io.Reader, h Header, passphrase, head []byte, body func(io.Reader) error) error {
	if h.Encryption == nil {
		return body(r)
	}
	if len(passphrase) == 0 {
		return fmt.Errorf("%w: the backup is encrypted and no passphrase was given", ErrPassphrase)
	}
	key, err := h.Encryption.key(passphrase)
	if err != nil {
		return err
	}
	opened, err := newOpener(r, key, head)
	if err != nil {
		return err
	}
	return body(opened)
}

func ignoreEnd(err error) error {
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return nil
	}
	return err
}

// trailed reads a stream up to its trailer, which it keeps back and checks.
type trailed struct {
	r    io.Reader
	sum  hash.Hash
	hold []byte // read, not handed out; the last bytes of it may be the trailer
	err  error
}

func newTrailed(r io.Reader) *trailed { return &trailed{r: r, sum: sha256.New()} }

func (t *trailed) Read(p []byte) (int, error) {
	for len(t.hold) <= trailerSize && t.err == nil {
		block := make([]byte, 64<<10)
		var n int
		n, t.err = t.r.Read(block)
		t.hold = append(t.hold, block[:n]...)
	}
	n := copy(p, t.hold[:max(0, len(t.hold)-trailerSize)])
	t.sum.Write(t.hold[:n])
	t.hold = t.hold[n:]
	if n == 0 && len(p) > 0 {
		return 0, t.err
	}
	return n, nil
}

// check reads to the end and compares the sum.
func (t *trailed) check() error {
	if _, err := io.Copy(io.Discard, t); err != nil {
		return fmt.Errorf("read backup: %w", err)
	}
	if len(t.hold) != trailerSize || string(t.hold[sha256.Size:]) != end {
		return fmt.Errorf("%w: it is truncated or has trailing data", ErrDamaged)
	}
	if !bytes.Equal(t.hold[:sha256.Size], t.sum.Sum(nil)) {
		return fmt.Errorf("%w: its checksum does not match", ErrDamaged)
	}
	return nil
}
