package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"

	"github.com/shepherd-project/shepherd/scripts/daemons"
)

// machinery is Kubernetes' own API machinery: the small server of its makers on
// three members of etcd.
type machinery struct {
	etcd
	server string   // the program
	extra  []string // of its command line
	url    string
	tls    *tls.Config
}

func (m *machinery) begin(ctx context.Context, dir string) error {
	if err := m.members(dir); err != nil {
		return err
	}
	address, err := daemons.FreeAddress()
	if err != nil {
		return err
	}
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		return err
	}
	file := func(name string) string { return filepath.Join(dir, name) }
	m.url = "https://" + address
	if m.tls, err = clientTLS(file("ca.crt"), file("client.crt"), file("client.key")); err != nil {
		return err
	}
	err = m.start(file("machinery.log"), nil, m.server, append(m.extra, "--bind-address", host, "--secure-port", port,
		"--tls-cert-file", file("server.crt"), "--tls-private-key-file", file("server.key"), "--client-ca-file", file("ca.crt"),
		"--etcd-servers", strings.Join(m.endpoints, ","),
		"--etcd-cafile", file("ca.crt"), "--etcd-certfile", file("client.crt"), "--etcd-keyfile", file("client.key"))...)
	if err != nil {
		return err
	}
	c := newClient(m.tls)
	defer c.CloseIdleConnections()
	if err := daemons.Poll(ctx, func() error { _, err := get(ctx, c, m.url+"/readyz"); return err }); err != nil {
		return fmt.Errorf("%s: %w\n%s", m.server, err, m.all[len(m.all)-1].Tail(20))
	}
	return nil
}

func clientTLS(ca, cert, key string) (*tls.Config, error) {
	text, err := os.ReadFile(ca)
	if err != nil {
		return nil, err
	}
	pool := x509.NewCertPool()
	if !pool.AppendCertsFromPEM(text) {
		return nil, errors.New(ca + " has no certificate")
	}
	pair, err := tls.LoadX509KeyPair(cert, key)
	if err != nil {
		return nil, err
	}
	return &tls.Config{RootCAs: pool, Certificates: []tls.Certificate{pair}}, nil
}
