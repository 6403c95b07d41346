package pki

import (
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"slices"
	"sync/atomic"
)

// After a replacement of the CA, no single chain suits all clients:
//
//	members       leaf, cross certificates, root     a joiner looks for its token's pin at the end
//	others        leaf, cross certificates           Java checks a chain as it comes, so the new root would have to follow from the old one
//	in a pod      the bridge, then as for others     see bridge.go
//
// All roots of a cluster have one subject. A cross certificate is therefore self-issued, and RFC 5280 does not count
// it towards a path length. Go and GnuTLS do count it.

// These TLS extensions tell the libraries apart. Java and OpenSSL send neither.
const (
	extensionSCT             = 18 // Go always sends it
	extensionRecordSizeLimit = 28 // GnuTLS sends it
)

func mayBeGo(hello *tls.ClientHelloInfo) bool { return slices.Contains(hello.Extensions, extensionSCT) }

// countsCrossCertificates selects the libraries that need the bridge. With it, the others would fail wherever they
// ignore their kubeconfig's server name and come from a node's address, as through a VIP.
func countsCrossCertificates(hello *tls.ClientHelloInfo) bool {
	return mayBeGo(hello) || slices.Contains(hello.Extensions, extensionRecordSizeLimit)
}

// mayBeMember goes by the members' minimum version.
func mayBeMember(hello *tls.ClientHelloInfo) bool {
	return mayBeGo(hello) && !slices.Contains(hello.SupportedVersions, tls.VersionTLS12)
}

// Serving returns the GetCertificate of a server's tls.Config. isInside reports whether a client has the address of a pod or a node.
func (v *Verifier) Serving(source *Source, isInside func(*tls.ClientHelloInfo) bool) func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
	var bridges bridgeCache
	return func(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
		shown, err := source.current()
		if err != nil {
			return nil, err
		}
		hasCross := len(shown.Certificate) > 2
		bridge := v.ca.state.Load().bridge
		canBridge := bridge != nil && bridge.key != nil
		if canBridge && hello.ServerName != ServerName && countsCrossCertificates(hello) && isInside(hello) {
			if shown, err = bridges.get(shown, bridge); err != nil {
				return nil, err
			}
		}
		if !hasCross || mayBeMember(hello) {
			return shown, nil
		}
		rootless := *shown
		rootless.Certificate = shown.Certificate[:len(shown.Certificate)-1]
		return &rootless, nil
	}
}

// bridgeCache has the bridge for a server's latest certificate. It is safe for concurrent use.
type bridgeCache struct{ latest atomic.Pointer[bridged] }

type bridged struct{ own, shown *tls.Certificate }

func (c *bridgeCache) get(own *tls.Certificate, bridge *authority) (*tls.Certificate, error) {
	if b := c.latest.Load(); b != nil && b.own == own {
		return b.shown, nil
	}
	tmpl := *own.Leaf
	tmpl.SerialNumber, tmpl.AuthorityKeyId = newSerial(), nil
	der, err := x509.CreateCertificate(rand.Reader, &tmpl, bridge.cert, own.Leaf.PublicKey, bridge.key)
	if err != nil {
		return nil, fmt.Errorf("sign this server's certificate with the former CA: %w", err)
	}
	shown := &tls.Certificate{Certificate: append([][]byte{der}, own.Certificate...), PrivateKey: own.PrivateKey}
	c.latest.Store(&bridged{own, shown})
	return shown, nil
}

// IsFromReplacedCA reports whether a server's chain has a cross certificate. It checks no signature.
func IsFromReplacedCA(chain []*x509.Certificate) bool {
	return slices.ContainsFunc(chain, func(cert *x509.Certificate) bool {
		_, err := ParseCA(encodeCert(cert.Raw), nil)
		return err == nil && len(cert.AuthorityKeyId) > 0 && !slices.Equal(cert.AuthorityKeyId, cert.SubjectKeyId)
	})
}
