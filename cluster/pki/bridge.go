package pki

import (
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"strings"
	"sync/atomic"
)

// The CA certificates of releases up to v0.10.0 have a path length of zero, so Go's clients accept no cross certificate
// below them. A container that has read such a CA file needs a server certificate that the old key itself has signed.
// That is the bridge. It lasts until those containers have ended:
//
//   - A server shows it to each client that may be in a pod, because it cannot tell the old pods from the new ones.
//     So the CA file of all pods keeps the old certificate.
//   - A kubeconfig names the server ServerName, gets the ordinary certificate, and does not trust the old key.
//   - The ordinary certificate follows the bridge in the chain, and a Verifier goes by that.

// ServerName is in the certificate of every server.
const ServerName = "localhost"

// HasBridge reports whether pods still trust a replaced key.
func (ca *CA) HasBridge() bool { return ca.state.Load().bridge != nil }

// WithoutBridge ends the bridge.
func (ca *CA) WithoutBridge() *CA {
	t := *ca.state.Load()
	t.bridge = nil
	return caOf(ca.clusterID, t)
}

// PodBundlePEM is the CA file of pods.
func (ca *CA) PodBundlePEM() []byte {
	fixed := ca.Snapshot()
	if t := fixed.state.Load(); t.bridge != nil && !t.accepts(t.bridge.pin) {
		return append(fixed.BundlePEM(), encodeCert(t.bridge.cert.Raw)...)
	}
	return fixed.BundlePEM()
}

// mayBePod reports whether a client has asked for the Service kubernetes, or for an IP address.
func mayBePod(hello *tls.ClientHelloInfo) bool {
	name := hello.ServerName
	return name == "" || name == "kubernetes" || strings.HasPrefix(name, "kubernetes.default")
}

// Serving returns the GetCertificate of a server's tls.Config.
func (v *Verifier) Serving(source *Source) func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
	type bridged struct{ own, shown *tls.Certificate }
	var latest atomic.Pointer[bridged]
	return func(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
		own, err := source.current()
		bridge := v.ca.state.Load().bridge
		if err != nil || bridge == nil || bridge.key == nil || !mayBePod(hello) {
			return own, err
		}
		if b := latest.Load(); b != nil && b.own == own {
			return b.shown, nil
		}
		tmpl := *own.Leaf
		tmpl.SerialNumber, tmpl.AuthorityKeyId = newSerial(), nil
		der, err := x509.CreateCertificate(rand.Reader, &tmpl, bridge.cert, own.Leaf.PublicKey, bridge.key)
		if err != nil {
			return nil, fmt.Errorf("sign this server's certificate with the former CA: %w", err)
		}
		shown := &tls.Certificate{Certificate: append([][]byte{der}, own.Certificate...), PrivateKey: own.PrivateKey}
		latest.Store(&bridged{own, shown})
		return shown, nil
	}
}
