package vault

import (
	"bytes"
	"hash"
	"io"
	"net/http"
	"sync/atomic"
)

// checkedBody withholds the end of an upload unless the content has the hash that names it, and
// the client may still write. A store keeps no incomplete object, so a client cannot replace a file
// with other bytes, even if the S3 server checks no digests.
type checkedBody struct {
	r     io.Reader
	left  int64
	hash  hash.Hash
	want  []byte
	allow func() error

	// refusal is atomic because an HTTP client may still read after its request has failed.
	refusal atomic.Pointer[error]
}

func (c *checkedBody) Read(p []byte) (int, error) {
	if refusal := c.refusal.Load(); refusal != nil {
		return 0, *refusal
	}
	if c.left == 0 {
		return 0, io.EOF
	}
	n, err := c.r.Read(p[:min(int64(len(p)), c.left)])
	c.hash.Write(p[:n])
	c.left -= int64(n)
	switch {
	case c.left > 0 && err != nil:
		err = refuse(http.StatusRequestTimeout, "the upload broke off: "+err.Error())
	case c.left > 0:
	case !bytes.Equal(c.hash.Sum(nil), c.want):
		err = refuse(http.StatusBadRequest, "the content does not have the hash that names it")
	default:
		err = c.allow()
	}
	if err != nil {
		c.refusal.Store(&err)
		return 0, err
	}
	return n, nil
}
