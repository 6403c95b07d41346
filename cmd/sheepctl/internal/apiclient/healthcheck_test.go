package apiclient

import (
	"context"
	"crypto/tls"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/net/http2"
	"k8s.io/client-go/rest"
)

// client-go reads the variables, and passes them on to an HTTP/2 transport that depends on the version of Go.
func TestASilentConnectionEndsAfterTenSeconds(t *testing.T) {
	t.Setenv("HTTP2_READ_IDLE_TIMEOUT_SECONDS", "")
	t.Setenv("HTTP2_PING_TIMEOUT_SECONDS", "")
	if err := shortenHealthChecks(); err != nil {
		t.Fatal(err)
	}
	donor := httptest.NewTLSServer(nil)
	donor.Close()
	secure := &tls.Config{Certificates: donor.TLS.Certificates, NextProtos: []string{http2.NextProtoTLS}, SessionTicketsDisabled: true}

	synctest.Test(t, func(t *testing.T) {
		dialSilentServer := func(context.Context, string, string) (net.Conn, error) {
			near, far := net.Pipe()
			go func() {
				defer far.Close()
				_, _ = io.Copy(io.Discard, tls.Server(far, secure)) // until the client gives up
			}()
			return near, nil
		}
		transport, err := rest.TransportFor(&rest.Config{Dial: dialSilentServer, TLSClientConfig: rest.TLSClientConfig{Insecure: true}})
		if err != nil {
			t.Fatal(err)
		}
		began := time.Now()
		_, err = (&http.Client{Transport: transport, Timeout: time.Hour}).Get("https://127.0.0.1/")
		if took := time.Since(began); err == nil || took != 10*time.Second {
			t.Errorf("the request ended after %v of simulated time, with %v", took, err)
		}
	})
}
