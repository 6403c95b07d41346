package distribution

import (
	"crypto/tls"
	"io"
	"log"
	"net/http/httptest"
	"testing"
)

// crypto/tls does not document its error for a peer's alert. If it were not recognized, a registry
// that wants a client certificate would be asked again by plain HTTP.
func TestAnAlertIsATLSRefusal(t *testing.T) {
	for _, version := range []uint16{tls.VersionTLS12, tls.VersionTLS13} {
		server := httptest.NewUnstartedServer(nil)
		server.TLS = &tls.Config{ClientAuth: tls.RequireAnyClientCert, MaxVersion: version}
		server.Config.ErrorLog = log.New(io.Discard, "", 0)
		server.StartTLS()
		defer server.Close()

		conn, err := tls.Dial("tcp", server.Listener.Addr().String(), &tls.Config{InsecureSkipVerify: true})
		if err == nil { // in TLS 1.3 the alert follows the handshake
			_, err = conn.Read(make([]byte, 1))
			conn.Close()
		}
		if !isTLSRefusal(err) {
			t.Errorf("%s: %#v is not taken for a refusal", tls.VersionName(version), err)
		}
	}
}
