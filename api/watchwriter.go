package api

import (
	"errors"
	"net/http"
	"slices"
	"time"

	"github.com/shepherd-project/shepherd/api/internal/budget"
)

// errSlowWatcher is returned when the client of a watch has not read a batch in
// time.
var errSlowWatcher = errors.New("the client does not read its watch")

// watchWriter writes frames in chunks, each within a time limit: a client that does not read is
// not waited for.
type watchWriter struct {
	w       http.ResponseWriter
	control *http.ResponseController
	timeout time.Duration
	turn    *readTurn // others have it while the client is waited for
	batch   *batchWriter
	dirty   bool // something was added that is not flushed
}

// newWatchWriter returns a writer that releases the slot whenever it writes to the client.
func newWatchWriter(w http.ResponseWriter, timeout time.Duration, turn *readTurn, spare *budget.Pool, payer string) *watchWriter {
	out := &watchWriter{w: w, control: http.NewResponseController(w), timeout: timeout, turn: turn, dirty: true}
	out.batch = newBatchWriter(out, spare, payer)
	return out
}

// release returns the buffer's memory.
func (w *watchWriter) release() { w.batch.discard() }

// add writes the parts of a frame, which may stay in a buffer until flush.
func (w *watchWriter) add(parts ...[]byte) error {
	w.dirty = true
	return writeAll(w.batch, parts...)
}

// flush sends everything out.
func (w *watchWriter) flush() error {
	if !w.dirty {
		return nil
	}
	w.dirty = false
	if err := w.batch.flush(); err != nil {
		return err
	}
	return w.within(w.control.Flush)
}

// Write is for the batchWriter.
func (w *watchWriter) Write(p []byte) (written int, err error) {
	for chunk := range slices.Chunk(p, patientChunk) {
		err = w.within(func() error {
			n, err := writeFrames(w.w, chunk)
			written += n
			return err
		})
		if err != nil {
			break
		}
	}
	return written, err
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
