package world

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"net"
	"net/http"
	"net/netip"
	"time"
)

func (d *daemon) url() string { return "https://" + d.IP.String() }

// serveHTTPS starts a web server as the daemon's process, and returns its self-signed certificate in PEM.
func (d *daemon) serveHTTPS(handler http.Handler) []byte {
	public, private, err := ed25519.GenerateKey(rand.Reader)
	must(err)
	template := &x509.Certificate{IPAddresses: []net.IP{d.IP.AsSlice()}, NotBefore: time.Now().AddDate(-10, 0, 0), NotAfter: time.Now().AddDate(10, 0, 0)}
	der, err := x509.CreateCertificate(rand.Reader, template, template, public, private)
	must(err)
	d.main = func() error {
		listener, err := tls.Listen("tcp", netip.AddrPortFrom(d.IP, 443).String(), &tls.Config{Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: private}}})
		if err != nil {
			return err
		}
		return (&http.Server{Handler: handler, ErrorLog: d.w.logger(d.Name).StandardLogger(nil)}).Serve(listener)
	}
	d.start()
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
}
