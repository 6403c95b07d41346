package pki

import (
	"bytes"
	"crypto/x509"
	"testing"
	"time"
)

func TestFrontProxyIsSeparateAndStable(t *testing.T) {
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	now := time.Now()
	ca, err := NewCA(now)
	check(err)
	proxy, err := ca.FrontProxy()
	check(err)
	renewed, err := ca.Renewed(now.Add(time.Hour))
	check(err)
	again, err := renewed.FrontProxy()
	check(err)
	if !bytes.Equal(proxy.CertPEM(), again.CertPEM()) {
		t.Error("two servers derive different front-proxy CAs")
	}
	client, err := again.Client(now)
	check(err)
	key, err := NewKey()
	check(err)
	user, err := ca.Issue(Request{Role: RoleUser, Name: frontProxyName, Public: key.Public()}, now)
	check(err)
	trusts := func(root, leaf []byte) bool {
		roots := x509.NewCertPool()
		roots.AppendCertsFromPEM(root)
		cert, err := parseCert(leaf)
		check(err)
		_, err = cert.Verify(x509.VerifyOptions{Roots: roots, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}})
		return err == nil
	}
	if leaf := encodeCert(client.Certificate[0]); !trusts(proxy.CertPEM(), leaf) || trusts(ca.CertPEM(), leaf) {
		t.Error("the front-proxy certificate must verify against its own CA only")
	}
	if trusts(proxy.CertPEM(), user) || !trusts(ca.CertPEM(), user) {
		t.Error("a user with the front proxy's name must verify against the cluster CA only")
	}
}
