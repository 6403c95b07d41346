package api

import (
	"errors"
	"net/http"
	"sync"
	"time"
)

// errSlowWatcher is returned when the client of a watch has not read a batch in
// time.
var errSlowWatcher = errors.New("the client does not read its watch")

// watchChunk is how many bytes of frames are gathered before they are written.
const watchChunk = 64 << 10

// watchBuffers are shared by all watches: an idle one needs none, and one that sends
// again and again needs no new one.
var watchBuffers = sync.Pool{New: func() any { return new([]byte) }}

// watchWriter gathers frames and writes them in chunks, each within a time
// limit: a client that does not read is not waited for.
type watchWriter struct {
	w       http.ResponseWriter
	control *http.ResponseController
	timeout time.Duration
	turn    *readTurn // others have it while the client is waited for
	buf     *[]byte   // nil while nothing waits to be written
	dirty   bool      // something was written that is not flushed
}

func newWatchWriter(w http.ResponseWriter, timeout time.Duration, turn *readTurn) *watchWriter {
	return &watchWriter{w: w, control: http.NewResponseController(w), timeout: timeout, turn: turn, dirty: true}
}

// next is the buffer to which the next frame is to be appended; add takes it back.
func (w *watchWriter) next() []byte {
	if w.buf == nil {
		w.buf = watchBuffers.Get().(*[]byte)
	}
	return *w.buf
}

// add takes the buffer with a frame appended, and writes it once it is large.
func (w *watchWriter) add(buf []byte) error {
	*w.buf = buf
	if len(buf) < watchChunk {
		return nil
	}
	return w.within(w.write)
}

// flush sends everything out.
func (w *watchWriter) flush() error {
	if w.buf == nil && !w.dirty {
		return nil
	}
	return w.within(func() error {
		if err := w.write(); err != nil {
			return err
		}
		w.dirty = false
		return w.control.Flush()
	})
}

func (w *watchWriter) write() error {
	if w.buf == nil {
		return nil
	}
	w.dirty = true
	_, err := w.w.Write(*w.buf)
	// After an error, HTTP/2 may still read from the buffer. One that a large object has
	// made large must not stay in memory.
	if err == nil && cap(*w.buf) <= 4*watchChunk {
		*w.buf = (*w.buf)[:0]
		watchBuffers.Put(w.buf)
	}
	w.buf = nil
	return err
}

// within runs do with a timeout. It sets a write deadline only when that has expired: in HTTP/2
// each change of the deadline wakes the connection's goroutine.
func (w *watchWriter) within(do func() error) error {
	w.turn.end()
	aborted := make(chan error, 1)
	timeout := time.AfterFunc(w.timeout, func() { aborted <- w.control.SetWriteDeadline(time.Unix(1, 0)) })
	defer timeout.Stop() // also after a panic: the handler's writer is gone then
	err := do()
	if timeout.Stop() {
		return err
	}
	return errors.Join(errSlowWatcher, <-aborted)
}
