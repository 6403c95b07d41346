package proxy

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/api/ingress/routetable"
)

// fixture is a Server on one loopback port. Its table has one host for any name, with one rule
// that leads to the backend "web".
type fixture struct {
	t       *testing.T
	server  *Server
	table   routetable.Table
	address string
	client  *http.Client
}

func newFixture(t *testing.T, endpoints ...netip.AddrPort) *fixture {
	l := must(net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)}))
	f := &fixture{t: t, server: newServer(1000, newAccessLog(filepath.Join(t.TempDir(), LogFile))), address: l.Addr().String(), client: clientFrom(t, "127.0.0.1")}
	f.table = routetable.Table{Version: routetable.Version, Listeners: []routetable.Listener{{
		Port: addressOf(l.Addr()).Port(), Hosts: []*routetable.Host{{Rules: []routetable.Rule{toWeb}}},
	}}}
	f.table.Backends.Set("web", routetable.Backend{Endpoints: ready(endpoints...)})
	must(f.server.apply(f.copyOfTable(), []*net.TCPListener{l}))
	t.Cleanup(func() {
		f.server.drain()
		f.server.log.flushMu.Lock() // for good: a late line must not create a file while the directory is removed
	})
	return f
}

var toWeb = routetable.Rule{Route: "Ingress/default/web", Targets: []routetable.Target{{Backend: "web", Weight: 1}}}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// copyOfTable returns f.table as the proxy would get it from an agent. A table that was applied must not change.
func (f *fixture) copyOfTable() *routetable.Table {
	table := &routetable.Table{}
	return must(table, json.Unmarshal(must(json.Marshal(&f.table)), table))
}

// apply serves f.table as it is now.
func (f *fixture) apply() (warnings []string) {
	return must(f.server.apply(f.copyOfTable(), must(listenersOf(must(f.server.copySockets())))))
}

func (f *fixture) setRules(rules ...routetable.Rule) (warnings []string) {
	f.table.Listeners[0].Hosts = []*routetable.Host{{Rules: rules}}
	return f.apply()
}

func (f *fixture) setEndpoints(endpoints ...routetable.Endpoint) {
	f.table.Backends.Set("web", routetable.Backend{Endpoints: endpoints})
	f.apply()
}

func ready(addresses ...netip.AddrPort) (endpoints []routetable.Endpoint) {
	for _, a := range addresses {
		endpoints = append(endpoints, routetable.Endpoint{Address: a, Ready: true, Serving: true})
	}
	return endpoints
}

func clientFrom(t *testing.T, ip string) *http.Client {
	transport := &http.Transport{DialContext: (&net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(ip)}}).DialContext}
	t.Cleanup(transport.CloseIdleConnections)
	return &http.Client{Transport: transport, CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
}

// send returns the status and the body, as in "200 hello", or an error's text.
func (f *fixture) send(method, path string, body io.Reader, headers ...string) string {
	return summary(f.do(method, path, body, headers...))
}

func (f *fixture) do(method, path string, body io.Reader, headers ...string) (*http.Response, error) {
	r := must(http.NewRequestWithContext(f.t.Context(), method, "http://"+f.address+path, body))
	for i := 0; i < len(headers); i += 2 {
		r.Header.Add(headers[i], headers[i+1])
	}
	r.Host = r.Header.Get("Host")
	return f.client.Do(r)
}

func summary(response *http.Response, err error) string {
	if err != nil {
		return err.Error()
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil {
		return err.Error()
	}
	return fmt.Sprint(response.StatusCode, " ", string(body))
}

// dial opens a connection and writes text to it.
func (f *fixture) dial(text string) net.Conn {
	c := must(net.Dial("tcp", f.address))
	f.t.Cleanup(func() { c.Close() })
	must(io.WriteString(c, text))
	return c
}

func want(t *testing.T, got, prefix string) {
	t.Helper()
	if !strings.HasPrefix(got, prefix) {
		t.Errorf("got %.300q, want %.300q", got, prefix)
	}
}

// serve runs a backend that speaks HTTP/1.1 and h2c.
func serve(t *testing.T, handler http.HandlerFunc) netip.AddrPort {
	s := httptest.NewUnstartedServer(handler)
	s.Config.Protocols = &http.Protocols{}
	s.Config.Protocols.SetHTTP1(true)
	s.Config.Protocols.SetUnencryptedHTTP2(true)
	s.Start()
	t.Cleanup(func() { s.CloseClientConnections(); s.Close() })
	return addressOf(s.Listener.Addr())
}

// says responds with its name and the request's body.
func says(name string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if body, err := io.ReadAll(r.Body); err == nil {
			fmt.Fprint(w, name, string(body))
		}
	}
}

// refusing returns an address that refuses connections, and that no other test can take.
func refusing(t *testing.T) netip.AddrPort {
	fd := must(unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0))
	t.Cleanup(func() { unix.Close(fd) })
	must(0, unix.Bind(fd, &unix.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}}))
	bound := must(unix.Getsockname(fd)).(*unix.SockaddrInet4)
	return netip.AddrPortFrom(netip.AddrFrom4(bound.Addr), uint16(bound.Port))
}

func selfSigned(name string) routetable.Certificate {
	key := must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))
	template := &x509.Certificate{DNSNames: []string{name}, NotAfter: time.Now().Add(time.Hour)}
	return routetable.Certificate{
		Chain: pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: must(x509.CreateCertificate(rand.Reader, template, template, key.Public(), key))}),
		Key:   pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: must(x509.MarshalPKCS8PrivateKey(key))}),
	}
}

func tcpAddr(text string) net.Addr { return net.TCPAddrFromAddrPort(netip.MustParseAddrPort(text)) }
