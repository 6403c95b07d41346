package proxy

import (
	"bytes"
	"errors"
	"io"
	"net/http"
	"net/netip"
	"os"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/host/disks"
	"github.com/shepherd-project/shepherd/agent/host/diskspace"
	"github.com/shepherd-project/shepherd/api/ingress/routetable"
)

// A slow upload would hold one of a backend's few workers, so the proxy receives the body first. What
// finds no space in the buffer is streamed, so a limit or a bad disk fails no request.

const (
	// memoryBufferBytes of a body are kept in memory, and the rest in a file without a name.
	memoryBufferBytes = 32 << 10
	maxBufferBytes    = 256 << 20
	// Files are charged in blocks as they grow, to the client and to the spool.
	blockBytes                = 256 << 10
	clientBlocks, spoolBlocks = 512 << 20 / blockBytes, 2 << 30 / blockBytes
	// diskSlots limits the requests that a hung disk can block. Others wait diskTimeout for it.
	diskSlots, diskTimeout = 8, time.Second

	// A body without a length is taken for a stream if it pauses for streamPause, or lasts for streamAge.
	streamPause, streamAge = 2 * time.Second, 10 * time.Second
)

type bufferMode int

const (
	bufferNothing bufferMode = iota
	bufferBriefly            // until it turns out to be a stream
	bufferAll
)

func (x *exchange) buffering() bufferMode {
	r, asked, set := x.request, x.rule.Buffer, x.target.backend.set.Load()
	kind, _, _ := strings.Cut(strings.ToLower(r.Header.Get("Content-Type")), ";")
	switch {
	case r.ContentLength > 0 && r.ContentLength <= memoryBufferBytes && r.Header["Expect"] == nil && (asked == nil || *asked):
		return bufferAll
	case asked != nil && !*asked, r.ContentLength > maxBufferBytes, len(set.usable) == 0, r.Header["Upgrade"] != nil, isGRPC(r):
		return bufferNothing
	case asked != nil:
		return bufferAll
	case set.protocol == routetable.H2C: // such a server has no worker for each request
		return bufferNothing
	case r.ContentLength > 0, kind == "multipart/form-data", kind == "application/x-www-form-urlencoded", kind == "application/json":
		return bufferAll
	case r.Method == http.MethodGet, strings.HasPrefix(kind, "application/grpc"), strings.HasPrefix(kind, "application/connect+"), kind == "text/event-stream",
		strings.HasPrefix(kind, "audio/"), strings.HasPrefix(kind, "video/"):
		return bufferNothing
	}
	return bufferBriefly
}

var errStream = errors.New("the request body is a stream")

// briefReader returns errStream if a read takes too long. The next Read gets that one's result.
type briefReader struct {
	from     io.Reader
	deadline time.Time // zero: reads may take any time

	chunk   []byte
	pending chan readResult // of the read in progress
	last    readResult      // what was not returned yet
}

type readResult struct {
	data []byte
	err  error
}

func (r *briefReader) Read(p []byte) (int, error) {
	if len(r.last.data) == 0 && r.last.err == nil {
		if r.pending == nil && r.deadline.IsZero() {
			return r.from.Read(p)
		} else if !r.await() {
			return 0, errStream
		}
	}
	n := copy(p, r.last.data)
	if r.last.data = r.last.data[n:]; len(r.last.data) > 0 {
		return n, nil
	}
	return n, r.last.err
}

// await reads into last, and reports whether that was in time.
func (r *briefReader) await() bool {
	var timeout <-chan time.Time
	if !r.deadline.IsZero() {
		left := time.Until(r.deadline)
		if left <= 0 {
			return false
		}
		timeout = time.After(min(left, streamPause))
	}
	if r.chunk == nil {
		r.chunk = make([]byte, bufferSize/2)
	}
	if r.pending == nil {
		done := make(chan readResult, 1)
		r.pending = done
		go func() {
			n, err := r.from.Read(r.chunk)
			done <- readResult{r.chunk[:n], err}
		}()
	}
	select {
	case r.last = <-r.pending:
		r.pending = nil
		return true
	case <-timeout:
		return false
	}
}

// spool is the disk space for request bodies. It is safe for concurrent use.
type spool struct {
	dir    string
	blocks *limiter
	disk   chan struct{} // a slot for each write in progress
}

func newSpool(dir string) *spool {
	return &spool{dir: dir, blocks: newLimiter(spoolBlocks), disk: make(chan struct{}, diskSlots)}
}

// buffer is the start of one request's body.
type buffer struct {
	spool  *spool
	client netip.Addr

	head      []byte
	file      *os.File
	fileBytes int64
	blocks    int64
}

func (b *buffer) size() int64 { return int64(len(b.head)) + b.fileBytes }

// write returns how much it has stored. It must not be called again after that was less than p.
func (b *buffer) write(p []byte) int {
	n := min(len(p), memoryBufferBytes-len(b.head))
	b.head = append(b.head, p[:n]...)
	if n == len(p) || b.size()+int64(len(p)-n) > maxBufferBytes {
		return n
	}
	select {
	case b.spool.disk <- struct{}{}:
		defer func() { <-b.spool.disk }()
	case <-time.After(diskTimeout):
		return n
	}
	if b.fileBytes+int64(len(p)-n) > b.blocks*blockBytes && !b.grow() {
		return n
	}
	written, _ := b.file.Write(p[n:]) // after an error, the rest is streamed
	b.fileBytes += int64(written)
	return n + written
}

// grow takes another block, unless the disk is so full that the node would soon evict pods.
func (b *buffer) grow() bool {
	if b.spool.blocks.acquire(b.client, clientBlocks) == 0 {
		return false
	}
	b.blocks++
	if b.file == nil {
		fd, err := unix.Open(b.spool.dir, unix.O_TMPFILE|unix.O_RDWR|unix.O_CLOEXEC, 0o600)
		if err != nil {
			return false
		}
		b.file = os.NewFile(uintptr(fd), "request body")
	}
	var stat unix.Statfs_t
	err := unix.Fstatfs(int(b.file.Fd()), &stat)
	return err == nil && disks.SpaceOf(&stat).Spare(diskspace.Copy).Bytes >= blockBytes
}

func (b *buffer) reader() io.Reader {
	if b.file == nil {
		return bytes.NewReader(b.head)
	}
	return io.MultiReader(bytes.NewReader(b.head), io.NewSectionReader(b.file, 0, b.fileBytes))
}

func (b *buffer) release() {
	if b.file != nil {
		_ = b.file.Close() // its content is no longer needed
	}
	for range b.blocks {
		b.spool.blocks.release(b.client)
	}
}
