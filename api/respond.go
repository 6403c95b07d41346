package api

import (
	"compress/gzip"
	"errors"
	"io"
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/shepherd-project/shepherd/api/internal/budget"
)

// gzipThreshold is the size in bytes from which an answer may be compressed.
const gzipThreshold = 128 << 10

// gzipBytes estimates the memory of a compressor.
const gzipBytes = 1200 << 10

// writeObject answers with one object in the form that the request accepts.
// obj is only read.
func (s *Server) writeObject(w http.ResponseWriter, r *http.Request, info requestInfo, status int, obj runtime.Object) {
	contentType, body, err := render(r.Header.Get("Accept"), info, obj, s.now)
	if err != nil {
		s.writeError(w, r, err)
		return
	}
	s.writeBody(w, r, status, contentType, body)
}

// writeBody sends a response that is encoded already, and charges a large one while it is sent.
func (s *Server) writeBody(w http.ResponseWriter, r *http.Request, status int, contentType string, body []byte) {
	s.writeReserved(w, r, status, contentType, body, nil)
}

// writeReserved is writeBody for a caller that has waited for the memory of its response. It takes
// over reserved. The body exists already, so it cannot wait if the estimate was too low: then it
// counts as memory in flight.
func (s *Server) writeReserved(w http.ResponseWriter, r *http.Request, status int, contentType string, body []byte, reserved *budget.Grant) {
	g := reserved
	if size := int64(len(body)); size >= largeResponse {
		payer := identityFrom(r.Context()).Payer()
		var err error
		if g = s.memory.responses.Share(payer, &body[0], size, reserved); g == nil {
			g, err = s.memory.requests.take(payer, size)
		}
		if err != nil {
			s.writeError(w, r, unsentError(r, status, err))
			return
		}
	}
	defer g.Release()
	s.send(w, r, status, contentType, body)
}

// unsentError is refusal, but for a change that has been made: to send it again would make it twice.
func unsentError(r *http.Request, status int, refusal error) error {
	if r.Method == http.MethodGet || status >= http.StatusBadRequest {
		return refusal
	}
	return apierrors.NewInternalError(errors.New("the change was made, but this server's memory budget has no space for the response; read the object to see the result"))
}

// send sends bytes that are paid for. An error of the connection is the client's going away:
// nothing is left to do about it.
func (s *Server) send(w http.ResponseWriter, r *http.Request, status int, contentType string, parts ...[]byte) {
	size := 0
	for _, part := range parts {
		size += len(part)
	}
	var err error
	if size < largeResponse {
		w.Header().Set("Content-Type", contentType)
		w.Header().Set("Content-Length", strconv.Itoa(size))
		w.WriteHeader(status)
		err = writeAll(w, parts...)
	} else {
		err = s.sendLarge(w, r, status, contentType, size, func(body io.Writer, _ *readTurn) error { return writeAll(body, parts...) })
	}
	if err != nil {
		s.logger.Debug("client disconnected", "path", r.URL.Path, "error", err)
	}
}

// sendLarge sends a response of exactly size bytes, which write produces.
func (s *Server) sendLarge(w http.ResponseWriter, r *http.Request, status int, contentType string, size int, write func(io.Writer, *readTurn) error) error {
	turn := newReadTurn(s.reads, clientFrom(r.Context()))
	defer turn.end()
	body := newBodyWriter(s.patient(w), r, status, contentType, size, turn, s.memory.spare.Pool)
	defer body.release()
	if !body.compresses() {
		w.Header().Set("Content-Length", strconv.Itoa(size))
	}
	if err := write(body, turn); err != nil {
		return err
	}
	return body.close()
}

// bodyWriter writes a response of any size for as long as the client reads it. It compresses if that
// pays and the memory budget can spare a compressor. The header is sent with the first write.
type bodyWriter struct {
	w           http.ResponseWriter
	status      int
	contentType string
	turn        *readTurn
	zip         *gzip.Writer
	zipMemory   *budget.Grant
	begun       bool
	onBegin     func() // may be nil
}

// newBodyWriter takes the approximate size. The caller must call release.
func newBodyWriter(w http.ResponseWriter, r *http.Request, status int, contentType string, size int, turn *readTurn, spare *budget.Pool) *bodyWriter {
	b := &bodyWriter{w: w, status: status, contentType: contentType, turn: turn}
	if wantsGzip(r, size) {
		if b.zipMemory = spare.TryTake(identityFrom(r.Context()).Payer(), gzipBytes); b.zipMemory != nil {
			b.zip = newGzip(yieldingWriter{b.w, turn})
		}
	}
	return b
}

func (b *bodyWriter) Write(p []byte) (written int, err error) {
	if !b.begun {
		if b.begun = true; b.onBegin != nil {
			b.onBegin()
		}
		b.w.Header().Set("Content-Type", b.contentType)
		if b.zip != nil {
			b.w.Header().Set("Content-Encoding", "gzip")
			b.w.Header().Add("Vary", "Accept-Encoding")
		}
		b.w.WriteHeader(b.status)
	}
	if b.zip == nil {
		return yieldingWriter{b.w, b.turn}.Write(p)
	}
	for chunk := range slices.Chunk(p, patientChunk) {
		b.turn.goOn()
		n, err := b.zip.Write(chunk)
		if written += n; err != nil {
			return written, err
		}
	}
	return written, nil
}

// close ends a complete response.
func (b *bodyWriter) close() error {
	if b.zip == nil {
		return nil
	}
	return b.zip.Close()
}

// compresses reports whether the body is sent with gzip.
func (b *bodyWriter) compresses() bool { return b.zip != nil }

// hasBegun reports whether the status was sent.
func (b *bodyWriter) hasBegun() bool { return b.begun }

func (b *bodyWriter) release() { b.zipMemory.Release() }

// wantsGzip says whether a body of size bytes is to be compressed: the client
// asks for it, the body is large, and it has a network to cross.
func wantsGzip(r *http.Request, size int) bool {
	if size < gzipThreshold {
		return false
	}
	if host, _, err := net.SplitHostPort(r.RemoteAddr); err == nil {
		if ip := net.ParseIP(host); ip != nil && ip.IsLoopback() {
			return false
		}
	}
	for entry := range strings.SplitSeq(r.Header.Get("Accept-Encoding"), ",") {
		name, params, _ := strings.Cut(entry, ";")
		if strings.EqualFold(strings.TrimSpace(name), "gzip") {
			return strings.ReplaceAll(params, " ", "") != "q=0"
		}
	}
	return false
}

// newGzip compresses at the fastest level: bytes are cheaper than the leader's CPU.
func newGzip(w io.Writer) *gzip.Writer {
	zip, err := gzip.NewWriterLevel(w, gzip.BestSpeed)
	if err != nil {
		return gzip.NewWriter(w) // only an invalid level errs
	}
	return zip
}
