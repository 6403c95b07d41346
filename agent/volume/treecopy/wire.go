package treecopy

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/api/base/input"
)

// The protocol is a stream of frames: a kind, a length of 4 bytes, and the fields. The sender waits only after
// these requests, so a pass runs at the speed of the link whatever its latency:
//
//	hello   ->  the listing of each tree, with the hashes of all blocks
//	list    ->  the listing of each tree
//	sync    ->  done, when all earlier changes are durable
//	commit  ->  done; as sync, and the session has then succeeded
//
// A receiver that fails sends a failure, and closes the connection.
type kind byte

// protocolVersion changes with every change of the frames or of the hashes.
const protocolVersion = 1

// The sender's frames, with their fields. A path is relative to the selected tree, whose root is ".".
const (
	kindHello      kind = iota + 1 // version, seed, block size, number of volumes, their names
	kindList                       //
	kindSync                       //
	kindCommit                     //
	kindSelect                     // index of a volume
	kindRemove                     // path
	kindMake                       // path, mode, device, symlink target; no regular file
	kindLink                       // path, existing path
	kindAttributes                 // path, attributes
	kindCreate                     // path, size; the new regular file becomes the open one
	kindOpen                       // path, size
	kindWrite                      // offset, data
	kindZero                       // offset, length
	kindCheck                      // index of a chunk, hash of its hashes
)

// The receiver's frames.
const (
	kindEntry   kind = iota + 64 // see record
	kindHashes                   // index of a chunk, its hashes; it belongs to the previous entry
	kindDone                     // ends a listing, or confirms a request
	kindFailure                  // index in remoteErrors, text
)

const (
	// maxFrame limits the fields of a frame, and thereby the extended attributes of one file.
	maxFrame   = 1 << 20
	headerSize = 5
	// maxErrorText limits the text of a failure, in bytes.
	maxErrorText = 1000
	bufferSize   = 64 << 10
)

var (
	// ErrConnection is returned if the connection breaks, or the other node ends the session.
	ErrConnection = errors.New("the connection to the other node has ended")
	// ErrMismatch is returned if the copy is not what was sent. A new session compares and repairs everything.
	ErrMismatch = errors.New("the copy differs from the original")

	errProtocol = errors.New("the other node has sent invalid data")
)

// remoteErrors are the errors that keep their identity on the way to the sender.
var remoteErrors = []error{ErrNoSpace, ErrTooLarge, ErrMismatch}

// remoteError is the receiver's error, as the sender gets it.
type remoteError struct {
	text string
	is   error // may be nil
}

func (e remoteError) Error() string { return "on the target node: " + e.text }
func (e remoteError) Unwrap() error { return e.is }

// fields is the content of a frame that is being built.
type fields []byte

func (f fields) number(n uint64) fields { return binary.AppendUvarint(f, n) }
func (f fields) size(n int64) fields    { return f.number(uint64(n)) }
func (f fields) hash(h uint64) fields   { return binary.LittleEndian.AppendUint64(f, h) }
func (f fields) text(s string) fields   { return append(f.number(uint64(len(s))), s...) }

func (f fields) flag(set bool) fields {
	if set {
		return f.number(1)
	}
	return f.number(0)
}

func (f fields) time(t unix.Timespec) fields {
	seconds, nanoseconds := t.Unix()
	return f.size(seconds).size(nanoseconds)
}

func (f fields) hashes(list []uint64) fields {
	for _, h := range list {
		f = f.hash(h)
	}
	return f
}

// attributes has all that setAttributes sets, except the atime. Reading a tree changes that.
func (f fields) attributes(n *inode) fields {
	return f.number(uint64(n.mode)).number(uint64(n.uid)).number(uint64(n.gid)).time(n.mtime).xattrs(n.xattrs)
}

func (f fields) xattrs(list []xattr) fields {
	f = f.number(uint64(len(list)))
	for _, x := range list {
		f = f.text(x.name).text(x.value)
	}
	return f
}

// frame is a frame that is being read. After a bad field, all further ones are zero and end fails.
type frame struct {
	kind kind
	data []byte // valid until the next frame is read
	bad  bool
}

func (f *frame) fail() { f.data, f.bad = nil, true }

func (f *frame) number(limit uint64) uint64 {
	n, length := binary.Uvarint(f.data)
	if length <= 0 || n > limit {
		f.fail()
		return 0
	}
	f.data = f.data[length:]
	return n
}

// size leaves space for adding a length to an offset.
func (f *frame) size() int64 { return int64(f.number(math.MaxInt64 / 2)) }

func (f *frame) uint32() uint32 { return uint32(f.number(math.MaxUint32)) }

func (f *frame) flag() bool { return f.number(1) == 1 }

func (f *frame) take(length int) []byte {
	if length > len(f.data) {
		f.fail()
		return nil
	}
	taken := f.data[:length]
	f.data = f.data[length:]
	return taken
}

func (f *frame) rest() []byte { return f.take(len(f.data)) }

func (f *frame) text() string { return string(f.take(int(f.number(maxFrame)))) }

func (f *frame) hash() uint64 {
	if data := f.take(8); data != nil {
		return binary.LittleEndian.Uint64(data)
	}
	return 0
}

func (f *frame) time() unix.Timespec {
	seconds := int64(f.number(math.MaxUint64))
	return unix.Timespec{Sec: seconds, Nsec: int64(f.number(999_999_999))}
}

func (f *frame) attributes() inode {
	return inode{mode: f.uint32(), uid: f.uint32(), gid: f.uint32(), mtime: f.time(), xattrs: f.xattrs()}
}

func (f *frame) xattrs() (list []xattr) {
	for count := f.number(maxFrame); count > 0 && !f.bad; count-- {
		list = append(list, xattr{name: f.text(), value: f.text()})
	}
	return list
}

// end fails unless all fields were valid, and none is left.
func (f *frame) end() error {
	if f.bad || len(f.data) > 0 {
		return f.invalid()
	}
	return nil
}

func (f *frame) invalid() error { return fmt.Errorf("%w: a bad frame of kind %d", errProtocol, f.kind) }

// stream reads and writes frames. It is not safe for concurrent use.
type stream struct {
	in      *bufio.Reader
	out     *bufio.Writer
	frame   frame
	buffer  []byte
	scratch [maxPath + 100]byte
}

func newStream(conn io.ReadWriter) *stream {
	return &stream{in: bufio.NewReaderSize(conn, bufferSize), out: bufio.NewWriterSize(conn, bufferSize)}
}

// fields returns an empty list, which is valid until the next call.
func (s *stream) fields() fields { return s.scratch[:0] }

func (s *stream) write(k kind, f fields) error { return s.writeData(k, f, nil) }

// writeData appends data to the fields without copying it.
func (s *stream) writeData(k kind, f fields, data []byte) error {
	length := len(f) + len(data)
	if length > maxFrame {
		return fmt.Errorf("%w: its extended attributes exceed %d MiB", ErrTooLarge, maxFrame>>20)
	}
	header := binary.LittleEndian.AppendUint32(append(s.out.AvailableBuffer(), byte(k)), uint32(length))
	for _, part := range [][]byte{header, f, data} {
		if _, err := s.out.Write(part); err != nil {
			return broken(err)
		}
	}
	return nil
}

// send writes a frame for which the other node waits.
func (s *stream) send(k kind, f fields) error {
	if err := s.write(k, f); err != nil {
		return err
	}
	return broken(s.out.Flush())
}

// read returns the next frame, which is valid until the next call.
func (s *stream) read() (*frame, error) {
	s.buffer = slices.Grow(s.buffer[:0], headerSize)[:headerSize]
	if _, err := io.ReadFull(s.in, s.buffer); err != nil {
		return nil, broken(err)
	}
	s.frame = frame{kind: kind(s.buffer[0])}
	length := binary.LittleEndian.Uint32(s.buffer[1:])
	if length > maxFrame {
		return nil, s.frame.invalid()
	}
	s.buffer = slices.Grow(s.buffer[:0], int(length))[:length]
	if _, err := io.ReadFull(s.in, s.buffer); err != nil {
		return nil, broken(err)
	}
	s.frame.data = s.buffer
	return &s.frame, nil
}

// readResponse is read for the sender. It returns a failure as an error.
func (s *stream) readResponse() (*frame, error) {
	f, err := s.read()
	if err != nil || f.kind != kindFailure {
		return f, err
	}
	var failure remoteError
	if index := f.size(); index > 0 && index <= int64(len(remoteErrors)) {
		failure.is = remoteErrors[index-1]
	}
	failure.text = input.ShortLine(f.text(), maxErrorText)
	return nil, failure
}

func (s *stream) sendFailure(err error) error {
	index := slices.IndexFunc(remoteErrors, func(known error) bool { return errors.Is(err, known) })
	return s.send(kindFailure, s.fields().size(int64(index+1)).text(input.ShortLine(err.Error(), maxErrorText)))
}

// broken hides the cause from errors.Is, so that a socket's errno is not taken for a file's.
func broken(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%w: %v", ErrConnection, err)
}
