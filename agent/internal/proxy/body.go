package proxy

import (
	"bytes"
	"errors"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
)

// replayLimit is the largest request body that is kept in memory, so that it can be sent again.
const replayLimit = 32 << 10

var errBodyTooLarge = errors.New("the request body exceeds the limit")

// requestBody is what the client sends. The transport reads it in a goroutine of its own.
type requestBody struct {
	x     *exchange
	from  io.Reader
	limit int64  // zero or less: none
	whole []byte // not nil if the body is in memory

	count                              atomic.Int64
	ended                              atomic.Bool
	stalled, tooLarge, failedToReceive atomic.Bool
}

func (b *requestBody) Read(p []byte) (int, error) {
	// The transport reads once more after the last byte. If the response has begun by then, net/http has
	// closed the body, and that error would make the transport cut the response off.
	if b.ended.Load() {
		return 0, io.EOF
	}
	b.x.reading.Store(b.x.now())
	n, err := b.from.Read(p)
	b.x.progress.Store(b.x.now())
	b.x.reading.Store(0)
	if count := b.count.Add(int64(n)); b.limit > 0 && count > b.limit {
		b.tooLarge.Store(true)
		return 0, errBodyTooLarge
	}
	if err == io.EOF {
		b.ended.Store(true)
	} else if err != nil {
		b.failedToReceive.Store(true)
	}
	return n, err
}

// prepare applies the size limit, and reads a small body into memory.
func (b *requestBody) prepare() (err error) {
	r := b.x.request
	if b.limit = b.x.rule.BodyBytes; b.limit == 0 && !isGRPCStream(r) {
		b.limit = b.x.routes.limits.BodyBytes
	}
	if b.limit > 0 && r.ContentLength > b.limit {
		b.tooLarge.Store(true)
		return errBodyTooLarge
	}
	if r.ContentLength > 0 && r.ContentLength <= replayLimit && r.Header["Expect"] == nil {
		b.whole, err = io.ReadAll(b)
	}
	return err
}

// open returns the body for one attempt. Closing it leaves the client's open, for the next attempt.
func (b *requestBody) open() (io.ReadCloser, error) {
	if b.whole != nil {
		return io.NopCloser(bytes.NewReader(b.whole)), nil
	}
	return io.NopCloser(b), nil
}

// isGRPCStream reports whether the body may be endless and quiet. One with a length is neither.
func isGRPCStream(r *http.Request) bool { return r.ContentLength < 0 && isGRPC(r) }

// isGRPC is false for gRPC-Web, which is ordinary HTTP.
func isGRPC(r *http.Request) bool {
	kind, ok := strings.CutPrefix(r.Header.Get("Content-Type"), "application/grpc")
	return ok && r.ProtoMajor == 2 && r.Method == http.MethodPost && (kind == "" || kind[0] == '+' || kind[0] == ';')
}
