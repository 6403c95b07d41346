package api

import (
	"io"
	"net/http"
	"time"
)

// patientChunk is how many bytes a client must read within a timeout.
const patientChunk = 64 << 10

// patientWriter writes an answer for as long as the client reads it.
type patientWriter struct {
	http.ResponseWriter
	timeout time.Duration
}

// withWriteTimeout returns a writer that fails if the client takes longer than timeout for one chunk.
func withWriteTimeout(w http.ResponseWriter, timeout time.Duration) http.ResponseWriter {
	return patientWriter{w, timeout}
}

func (s *Server) patient(w http.ResponseWriter) http.ResponseWriter {
	return withWriteTimeout(w, s.cfg.WatchWriteTimeout)
}

// Unwrap lets http.ResponseController flush and hijack.
func (w patientWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// Write fails if a chunk takes longer than the timeout; the answer is cut off then.
func (w patientWriter) Write(p []byte) (written int, err error) {
	late := time.AfterFunc(w.timeout, func() {
		// This ends the Write. It fails only where there is no connection, as in tests.
		_ = http.NewResponseController(w.ResponseWriter).SetWriteDeadline(time.Unix(1, 0))
	})
	defer late.Stop()
	for written < len(p) && err == nil {
		late.Reset(w.timeout)
		var n int
		n, err = writeFrames(w.ResponseWriter, p[written:min(len(p), written+patientChunk)])
		written += n
	}
	return written, err
}

// frameBytes is the most that is written at once. An HTTP/2 connection keeps a buffer as large as
// its largest frame, and clients allow frames of a megabyte.
const frameBytes = 32 << 10

func writeFrames(w io.Writer, p []byte) (written int, err error) {
	for written < len(p) && err == nil {
		var n int
		n, err = w.Write(p[written:min(len(p), written+frameBytes)])
		written += n
	}
	return written, err
}
