package pki

import "crypto/x509"

// The CA certificates of releases up to v0.10.0 have a path length of zero, so Go's clients accept no cross certificate
// below them. A container that has read such a CA file needs a server certificate that the old key itself has signed.
// That is the bridge. It lasts until those containers have ended:
//
//   - A server shows it to each client that may be in a pod, because it cannot tell the old pods from the new ones.
//     So the CA file of all pods keeps the old certificate. serving.go has the rule.
//   - A kubeconfig does not trust the old key. It names the server ServerName, so that it also works on a node.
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

// NeedsBridge reports whether Go's clients with this root refuse the cross certificate of its successor.
func NeedsBridge(root *x509.Certificate) bool { return root.MaxPathLenZero }
