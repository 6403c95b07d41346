package distribution

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"

	"github.com/google/go-containerregistry/pkg/v1/remote/transport"
)

// A download is given up after maxFailures connections in a row that each broke before
// minProgress bytes. Waiting for the registry's return is the caller's part.
const maxFailures, minProgress = 3, 64 << 10

// Blob returns a blob of the given size from offset on. A broken connection is resumed by Range.
// The caller verifies the content.
func (c *Client) Blob(ctx context.Context, digest string, offset, size int64) io.ReadCloser {
	return &blobReader{ctx: context.WithValue(ctx, resumableKey{}, true), client: c, digest: digest, offset: offset, size: size}
}

type blobReader struct {
	ctx          context.Context
	client       *Client
	digest       string
	offset, size int64

	body     io.ReadCloser
	opened   int64 // offset when body was requested
	failures int
	err      error // final
}

func (b *blobReader) Read(p []byte) (n int, err error) {
	for n == 0 && len(p) > 0 && b.err == nil {
		if n, err = b.readOnce(p); err != nil {
			b.err = b.afterBreak(err)
		}
	}
	return n, b.err
}

func (b *blobReader) readOnce(p []byte) (int, error) {
	if b.body == nil {
		if b.opened = b.offset; b.offset > 0 && b.offset >= b.size {
			return 0, io.EOF
		}
		if err := b.open(b.offset > 0); err != nil {
			return 0, err
		}
	}
	n, err := b.body.Read(p)
	b.offset += int64(n)
	return n, err
}

// afterBreak closes the connection, and returns nil if another one should be tried.
func (b *blobReader) afterBreak(err error) error {
	_ = b.Close() // err is what matters
	if errors.Is(err, errYielded) {
		return nil
	}
	if errors.Is(err, io.EOF) {
		if b.offset >= b.size {
			return io.EOF
		}
		err = io.ErrUnexpectedEOF
	}
	status, hasStatus := errors.AsType[*transport.Error](err)
	isRefused := hasStatus && status.StatusCode < http.StatusInternalServerError
	if isRefused || errors.Is(err, ErrCooldown) || b.ctx.Err() != nil {
		return err
	}
	if b.failures++; b.offset-b.opened >= minProgress {
		b.failures = 0
	}
	if b.failures >= maxFailures {
		return fmt.Errorf("download failed: %w", err)
	}
	return nil
}

func (b *blobReader) open(ranged bool) error {
	header := http.Header{"Accept-Encoding": {"identity"}} // offsets count stored bytes
	if ranged {
		header.Set("Range", fmt.Sprintf("bytes=%d-", b.offset))
	}
	resp, err := b.client.get(b.ctx, "blobs/"+b.digest, header)
	if err != nil {
		return err
	}
	b.body = resp.Body
	partial := resp.StatusCode == http.StatusPartialContent
	if partial && strings.HasPrefix(resp.Header.Get("Content-Range"), fmt.Sprintf("bytes %d-", b.offset)) {
		return nil
	}
	if ranged && (partial || resp.StatusCode == http.StatusRequestedRangeNotSatisfiable) {
		_ = b.Close() // nothing of it is used
		return b.open(false)
	}
	if err := transport.CheckError(resp, http.StatusOK); err != nil {
		return err
	}
	_, err = io.CopyN(io.Discard, b.body, b.offset) // Range is optional for registries
	return err
}

func (b *blobReader) Close() error {
	if b.body == nil {
		return nil
	}
	body := b.body
	b.body = nil
	return body.Close()
}
