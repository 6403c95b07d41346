package connect

import (
	"bufio"
	"cmp"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime/schema"
)

// CrossOriginError is the 403 for a cross-origin request. A browser adds its user's certificate to the
// requests of any page.
func CrossOriginError(r *http.Request) error {
	return apierrors.NewForbidden(schema.GroupResource{}, "", fmt.Errorf("cross-origin request from %s is forbidden", cmp.Or(r.Header.Get("Origin"), "another server")))
}

// CheckUpgrade rejects a request that is not an HTTP/1.1 upgrade, or is cross-origin. A browser opens
// a WebSocket with a GET, which passes the usual cross-origin check. The origin localhost is allowed,
// because Go's older WebSocket client always sends it.
func CheckUpgrade(r *http.Request) error {
	if r.ProtoMajor != 1 || !strings.Contains(strings.ToLower(r.Header.Get("Connection")), "upgrade") {
		return apierrors.NewBadRequest("Upgrade request required: this path needs a SPDY or WebSocket client, such as kubectl exec")
	}
	if origin := r.Header.Get("Origin"); origin != "" {
		if u, err := url.Parse(origin); err != nil || !strings.EqualFold(u.Host, r.Host) && u.Hostname() != "localhost" {
			return CrossOriginError(r)
		}
	}
	return nil
}

// UpgradeHeader returns the headers by which a client negotiates a stream protocol.
func UpgradeHeader(r *http.Request) http.Header {
	header := http.Header{}
	for name, values := range r.Header {
		if name == "Connection" || name == "Upgrade" || name == "X-Stream-Protocol-Version" || strings.HasPrefix(name, "Sec-Websocket-") {
			header[name] = values
		}
	}
	return header
}

// SwitchProtocols sends the agent's 101 response to the client.
func SwitchProtocols(client net.Conn, header http.Header) error {
	out := bufio.NewWriter(client)
	fmt.Fprintf(out, "HTTP/1.1 %d %s\r\n", http.StatusSwitchingProtocols, http.StatusText(http.StatusSwitchingProtocols))
	if err := header.Write(out); err != nil {
		return err
	}
	_, _ = out.WriteString("\r\n") // Flush has its error
	return out.Flush()
}

// hangUpTimeout is how long a client may take to disconnect after the end of its output.
const hangUpTimeout = time.Hour

// EndOutput tells a client that nothing follows, and limits the wait for it to disconnect. Closing the
// connection before that could reset it, and discard what the client has yet to read.
func EndOutput(client net.Conn) {
	told := false
	for conn := client; conn != nil; {
		if c, ok := conn.(interface{ CloseWrite() error }); ok && c.CloseWrite() == nil {
			told = true
		}
		wrapper, ok := conn.(interface{ NetConn() net.Conn })
		if !ok {
			break
		}
		conn = wrapper.NetConn()
	}
	if !told || client.SetReadDeadline(time.Now().Add(hangUpTimeout)) != nil {
		client.Close()
	}
}

// Splice copies bytes in both directions until the client disconnects. read is the client's buffered
// reader. A side that does not read blocks only the other side.
func Splice(client net.Conn, read io.Reader, agent io.ReadWriteCloser) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		_, _ = io.Copy(struct{ io.Writer }{agent}, read) // why it ended does not matter
		agent.Close()
		_, _ = io.Copy(io.Discard, read)
	}()
	if _, err := io.Copy(struct{ io.Writer }{client}, agent); err != nil {
		client.Close()
	} else {
		EndOutput(client)
	}
	agent.Close()
	<-done
	client.Close()
}
