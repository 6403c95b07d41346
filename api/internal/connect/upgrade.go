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

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime/schema"
)

// CrossOriginError refuses what a page of another server asks for. A browser adds its
// user's certificate, whoever wrote the page.
func CrossOriginError(r *http.Request) error {
	return apierrors.NewForbidden(schema.GroupResource{}, "", fmt.Errorf("cross-origin request from %s is forbidden", cmp.Or(r.Header.Get("Origin"), "another server")))
}

// CheckUpgrade refuses what cannot become a stream. A browser opens a WebSocket with a
// GET, which is otherwise harmless: only pages of this server may, and of the user's own
// machine. Go's older WebSocket client has to name a page, and calls itself http://localhost.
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

// SwitchProtocols tells the client what the agent has answered.
func SwitchProtocols(client net.Conn, header http.Header) error {
	out := bufio.NewWriter(client)
	fmt.Fprintf(out, "HTTP/1.1 %d %s\r\n", http.StatusSwitchingProtocols, http.StatusText(http.StatusSwitchingProtocols))
	if err := header.Write(out); err != nil {
		return err
	}
	_, _ = out.WriteString("\r\n") // Flush has its error
	return out.Flush()
}

// Splice passes bytes on until one side has ended. read is what of the client was read
// already, and then the client. A side that does not read holds up the other one
// alone.
func Splice(client net.Conn, read io.Reader, agent io.ReadWriteCloser) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		_, _ = io.Copy(struct{ io.Writer }{agent}, read) // why it ended does not matter
		agent.Close()
	}()
	_, _ = io.Copy(struct{ io.Writer }{client}, agent)
	client.Close()
	<-done
}
