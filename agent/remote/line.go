package remote

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"sync"

	"github.com/moby/spdystream/spdy"
	"k8s.io/streaming/pkg/httpstream"
)

const protocolSPDY = "SPDY/3.1"

// line is the connection of a client that has left HTTP for SPDY.
type line struct {
	net.Conn
	in   frames
	out  []byte          // the beginning of a frame; the library writes piece by piece, from one goroutine at a time
	gone context.Context // ends with the connection
	lost context.CancelFunc
	mu   sync.Mutex // held while a whole frame is written
}

// leaveHTTP answers a request to go on in SPDY.
func leaveHTTP(w http.ResponseWriter, r *http.Request) (*line, error) {
	if !httpstream.IsUpgradeRequest(r) || r.Header.Get("Upgrade") != protocolSPDY {
		text := fmt.Sprintf("the client asks for %q: this needs an upgrade to %s or to a WebSocket", r.Header.Get("Upgrade"), protocolSPDY)
		http.Error(w, text, http.StatusBadRequest)
		return nil, errors.New(text)
	}
	w.Header().Set("Connection", "Upgrade")
	w.Header().Set("Upgrade", protocolSPDY)
	w.WriteHeader(http.StatusSwitchingProtocols)
	conn, buffered, err := http.NewResponseController(w).Hijack()
	if err != nil {
		return nil, err
	}
	return newLine(conn, buffered.Reader), nil
}

func newLine(conn net.Conn, in io.Reader) *line {
	l := &line{Conn: conn, in: frames{from: in}}
	l.gone, l.lost = context.WithCancel(context.Background())
	return l
}

// Read implements io.Reader.
func (l *line) Read(p []byte) (int, error) {
	n, err := l.in.Read(p)
	if err != nil {
		l.lost()
	}
	return n, err
}

// Write implements io.Writer. It sends whole frames.
func (l *line) Write(p []byte) (int, error) {
	l.out = append(l.out, p...)
	if len(l.out) < headerSize || len(l.out) < headerSize+int(payloadSize(l.out)) {
		return len(p), nil
	}
	err := l.send(l.out)
	l.out = l.out[:0]
	return len(p), err
}

func (l *line) send(frame []byte) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	_, err := l.Conn.Write(frame)
	if err != nil {
		l.lost()
	}
	return err
}

// ping asks the client for an answer without waiting for it. The library's own ping
// waits, and the answer can stand behind input that nobody reads.
func (l *line) ping() error {
	return l.send([]byte{0x80, spdy.Version, 0, byte(spdy.TypePing), 0, 0, 0, 4, 0, 0, 0, 2})
}

// Close implements io.Closer.
func (l *line) Close() error {
	l.lost()
	return l.Conn.Close()
}

// payloads are the sizes of SPDY's control frames, in bytes: the least and the most.
// The library goes by the type alone and would take the rest for frames, or the next
// frames for the rest. It knows no SETTINGS.
var payloads = map[spdy.ControlFrameType][2]uint32{
	spdy.TypeSynStream: {10, maxFrame}, spdy.TypeSynReply: {4, maxFrame}, spdy.TypeHeaders: {4, maxFrame},
	spdy.TypeRstStream: {8, 8}, spdy.TypePing: {4, 4}, spdy.TypeGoAway: {8, 8}, spdy.TypeWindowUpdate: {8, 8},
}

// maxFrame bounds what one frame holds, in bytes. The library keeps up to 250 frames
// that nobody has read yet; clients send half as much at once.
const maxFrame = 64 << 10

const headerSize = 8 // of a frame, in bytes

// payloadSize reads from a header how many bytes follow it.
func payloadSize(header []byte) uint32 { return binary.BigEndian.Uint32(header[4:]) & (1<<24 - 1) }

// frames passes on SPDY frames as they come, up to one that would harm this program:
// the library makes room for all of a frame.
type frames struct {
	from   io.Reader
	header [headerSize]byte
	have   int    // bytes of the header
	left   uint32 // bytes of the frame that follow
}

// Read implements io.Reader.
func (f *frames) Read(p []byte) (int, error) {
	if f.left > 0 {
		n, err := f.from.Read(p[:min(len(p), int(f.left))])
		f.left -= uint32(n)
		return n, err
	}
	n, err := f.from.Read(p[:min(len(p), headerSize-f.have)])
	f.have += copy(f.header[f.have:], p[:n])
	if f.have == headerSize {
		f.have, f.left = 0, payloadSize(f.header[:])
		if err := f.check(); err != nil {
			return 0, err
		}
	}
	return n, err
}

// check refuses a frame by its header.
func (f *frames) check() error {
	if f.left > maxFrame {
		return fmt.Errorf("a frame of %d bytes: more than %d", f.left, maxFrame)
	}
	if f.header[0]&0x80 == 0 { // it has data
		return nil
	}
	kind := spdy.ControlFrameType(binary.BigEndian.Uint16(f.header[2:]))
	if size, known := payloads[kind]; !known || f.left < size[0] || f.left > size[1] {
		return fmt.Errorf("unexpected control frame of type %d with %d bytes", kind, f.left)
	}
	return nil
}
