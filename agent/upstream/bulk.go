package upstream

import "net/http"

// bulkWindow is the most that one response has in flight, in bytes. The server's messages to its
// peers wait behind it on a slow link.
const bulkWindow = 256 << 10

// NewBulkTransport is NewQuietTransport for large responses, with a small receive window.
func (p *Pool) NewBulkTransport() *Transport {
	return p.newTransport(&http.HTTP2Config{WriteByteTimeout: p.cfg.PingInterval + p.cfg.PingTimeout, MaxReceiveBufferPerStream: bulkWindow})
}
