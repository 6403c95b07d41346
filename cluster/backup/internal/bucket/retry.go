package bucket

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"net"
	"net/http"
	"net/url"
	"os"
	"slices"
	"time"

	"github.com/minio/minio-go/v7"

	"github.com/shepherd-project/shepherd/api/base/backoff"
)

// attempts is how often a request is made. With defaultBackoff, the waits add up to 3 to 6 s.
const attempts = 6

var defaultBackoff = backoff.Exponential{Base: 200 * time.Millisecond, Limit: 5 * time.Second}

var (
	// ErrDenied matches the error of a request that the key may not make, or that a lock of the bucket forbids.
	ErrDenied = errors.New("access denied")
	// ErrArchived is wrapped if an object is in a storage class from which it must be restored before a read.
	ErrArchived = errors.New("the object is archived")

	errTransient = errors.New("transient error")
)

// lockCodes refuse the deletion of a locked object at Cloudflare R2, Google Cloud and Oracle Cloud. Amazon S3 locks
// only versions, which are never deleted here.
var lockCodes = []string{"ObjectLockedByBucketPolicy", "RetentionPolicyNotMet", "RetentionRuleViolation"}

// classified is an error that also matches one of the sentinels, without a change to its text.
type classified struct {
	error
	class error
}

func (c classified) Unwrap() []error { return []error{c.error, c.class} }

// classify adds to explained the class of cause, which is the library's error.
func classify(explained, cause error) error {
	response := minio.ToErrorResponse(cause)
	switch {
	case response.Code == "AccessDenied", response.Code == "" && response.StatusCode == http.StatusForbidden:
		return classified{explained, ErrDenied}
	case slices.Contains(lockCodes, response.Code):
		return classified{explained, ErrDenied}
	case response.Code == "InvalidObjectState":
		return classified{explained, ErrArchived}
	case response.Code == "NoSuchKey":
		return classified{explained, fs.ErrNotExist}
	case isTransient(response, cause):
		return classified{explained, errTransient}
	}
	return explained
}

// isTransient leaves out timeouts: those have waited long enough.
func isTransient(response minio.ErrorResponse, cause error) bool {
	if status := response.StatusCode; status != 0 {
		return status == http.StatusRequestTimeout || status == http.StatusTooManyRequests ||
			status >= 500 && status != http.StatusNotImplemented && status != http.StatusInsufficientStorage ||
			slices.Contains([]string{"RequestTimeout", "SlowDown", "OperationAborted"}, response.Code)
	}
	if errors.Is(cause, os.ErrDeadlineExceeded) || errors.Is(cause, context.DeadlineExceeded) || errors.Is(cause, context.Canceled) {
		return false
	}
	if dns, ok := errors.AsType[*net.DNSError](cause); ok {
		return !dns.IsNotFound
	}
	if _, untrusted := errors.AsType[*tls.CertificateVerificationError](cause); untrusted || errors.Is(cause, http.ErrSchemeMismatch) {
		return false
	}
	_, request := errors.AsType[*url.Error](cause) // the library turns an early EOF into text
	_, network := errors.AsType[*net.OpError](cause)
	return request || network || errors.Is(cause, io.EOF) || errors.Is(cause, io.ErrUnexpectedEOF)
}

// Retry repeats request while it fails with a transient error of this package, such as a 503 or a
// reset connection. It returns the last error.
func (b *Bucket) Retry(ctx context.Context, request func() error) error {
	for attempt := 0; ; attempt++ {
		err := request()
		if !errors.Is(err, errTransient) || attempt == attempts-1 {
			return err
		}
		select {
		case <-time.After(backoff.Jitter(b.Backoff.Delay(attempt), rand.N[time.Duration])):
		case <-ctx.Done():
			return err
		}
	}
}

// download is a range of an object. After a transient error it continues where it was.
type download struct {
	ctx    context.Context
	bucket *Bucket
	name   string
	// A length of 0 means all from start.
	start, length int64

	body   io.ReadCloser // nil after an error
	etag   string
	offset int64 // from start
	size   int64 // -1 if the server has not said
}

func (d *download) open() error {
	var options minio.GetObjectOptions
	position := d.start + d.offset
	if d.length > 0 {
		options.Set("Range", fmt.Sprintf("bytes=%d-%d", position, d.start+d.length-1))
	} else if position > 0 {
		options.Set("Range", fmt.Sprintf("bytes=%d-", position))
	}
	body, info, header, err := d.bucket.client.GetObject(d.ctx, d.bucket.name, d.bucket.prefix+d.name, options)
	if err != nil {
		return d.bucket.explain("read", d.name, err)
	}
	if d.offset == 0 {
		d.body, d.etag, d.size = body, info.ETag, info.Size
		return nil
	}
	if info.ETag != d.etag {
		err = errors.New("it was replaced during the download")
	} else if header.Get("Content-Range") == "" { // the server ignores ranges
		_, err = io.CopyN(io.Discard, body, d.offset)
	}
	if err != nil {
		body.Close()
		return d.bucket.explain("read", d.name, err)
	}
	d.body = body
	return nil
}

func (d *download) Read(p []byte) (n int, err error) {
	if d.offset == d.size {
		return 0, io.EOF
	}
	err = d.bucket.Retry(d.ctx, func() (err error) {
		n, err = d.readOnce(p)
		return err
	})
	return n, err
}

// readOnce returns either bytes or an error.
func (d *download) readOnce(p []byte) (int, error) {
	if d.body == nil {
		if err := d.open(); err != nil {
			return 0, err
		}
	}
	n, err := d.body.Read(p)
	if d.offset += int64(n); n > 0 || err == nil {
		return n, nil // a response body repeats its error
	}
	if err == io.EOF && d.offset >= d.size {
		return 0, io.EOF
	}
	d.Close()
	return 0, d.bucket.explain("read", d.name, err)
}

func (d *download) Close() error {
	if d.body == nil {
		return nil
	}
	defer func() { d.body = nil }()
	return d.body.Close()
}
