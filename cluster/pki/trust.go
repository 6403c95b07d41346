package pki

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"
)

// A CA is replaced in three steps. Each returns another CA, which members then Adopt:
//
//	                 issues   also accepted
//	WithSuccessor    old      new
//	Switched         new      old
//	Settled          new      -
//
// Many clients read their CA file once. The old key therefore signs the new one, and servers present that cross
// certificate. Where the old certificate does not allow that, they present a bridge: see bridge.go.

const (
	// formerPath begins the URIs by which a CA's certificate names the pins of all its predecessors.
	formerPath = "/former/"
	// maxCross is how many replacements a client may miss.
	maxCross = 8
)

// ErrReplaced is wrapped when a certificate or a token is from the other side of a replacement of the CA.
var ErrReplaced = errors.New("the cluster's CA was replaced by `sheepctl cluster rotate-ca`")

// authority is one key of a CA with its certificate. It is immutable.
type authority struct {
	cert *x509.Certificate
	key  *ecdsa.PrivateKey // nil where only the certificate is known
	// cross leads from this key to the earlier ones, the newest first, in PEM.
	cross   []string
	pin     string
	passKey func() []byte
}

func newAuthority(cert *x509.Certificate, key *ecdsa.PrivateKey, cross []string) *authority {
	a := &authority{cert: cert, key: key, cross: cross, pin: pinOf(cert)}
	a.passKey = sync.OnceValue(func() []byte { return a.derive(passPrefix, sha256.Size) })
	return a
}

// formerPins are those of the predecessors, the oldest first.
func formerPins(root *x509.Certificate) (pins []string) {
	for _, u := range root.URIs {
		if pin, ok := strings.CutPrefix(u.Path, formerPath); ok {
			pins = append(pins, pin)
		}
	}
	return pins
}

// trust is the state of a CA. It is immutable, and all but current may be nil.
type trust struct {
	current  *authority // issues
	next     *authority // is accepted, and does not issue yet
	previous *authority // is accepted, and issues no more
	bridge   *authority // is not accepted; it only signs what servers show to pods
}

// accepted returns the authorities whose certificates count, the issuing one first.
func (t *trust) accepted() []*authority {
	return slices.DeleteFunc([]*authority{t.current, t.next, t.previous}, func(a *authority) bool { return a == nil })
}

func (t *trust) accepts(pin string) bool {
	is := func(a *authority) bool { return a != nil && a.pin == pin }
	return is(t.current) || is(t.next) || is(t.previous)
}

// slots are the fields by their names in the encoded form.
func (t *trust) slots() map[string]**authority {
	return map[string]**authority{"current": &t.current, "next": &t.next, "previous": &t.previous, "bridge": &t.bridge}
}

func caOf(clusterID string, t trust) *CA {
	ca := &CA{clusterID: clusterID}
	ca.state.Store(&t)
	return ca
}

// issuer is the authority that issues now.
func (ca *CA) issuer() *authority { return ca.state.Load().current }

// Snapshot returns a copy that no Adopt of this CA changes.
func (ca *CA) Snapshot() *CA { return caOf(ca.clusterID, *ca.state.Load()) }

// Adopt makes this CA the same as a renewed one, or as the next step of its replacement.
func (ca *CA) Adopt(next *CA) error {
	if err := ca.CheckContinuedBy(next); err != nil {
		return err
	}
	ca.state.Store(next.state.Load())
	return nil
}

// CheckContinuedBy fails unless the other CA accepts a key that this one accepts.
func (ca *CA) CheckContinuedBy(next *CA) error {
	shared := slices.ContainsFunc(ca.state.Load().accepted(), func(a *authority) bool { return next.Accepts(a.pin) })
	if !shared || next.clusterID != ca.clusterID {
		return errors.New("change the CA certificate: the new one belongs to another CA")
	}
	return nil
}

// WithSuccessor draws a new key. Its certificate has the same subject: see serving.go.
func (ca *CA) WithSuccessor(now time.Time) (*CA, error) {
	t := *ca.state.Load()
	old := t.current
	switch {
	case old.key == nil:
		return nil, errors.New("replace the CA: its key is not on this machine")
	case t.next != nil || t.previous != nil:
		return nil, errors.New("replace the CA: an earlier replacement is not complete")
	}
	key, err := NewKey()
	if err != nil {
		return nil, err
	}
	tmpl := rootTemplate(ca.clusterID)
	for _, pin := range append(formerPins(old.cert), old.pin) {
		tmpl.URIs = append(tmpl.URIs, &url.URL{Scheme: "shepherd", Host: ca.clusterID, Path: formerPath + pin})
	}
	cert, err := signCA(tmpl, key, now)
	if err != nil {
		return nil, err
	}
	tmpl = rootTemplate(ca.clusterID)
	tmpl.SerialNumber, tmpl.NotBefore, tmpl.NotAfter = newSerial(), cert.NotBefore, cert.NotAfter
	tmpl.SubjectKeyId, tmpl.AuthorityKeyId = cert.SubjectKeyId, old.cert.SubjectKeyId // only these tell it from a root
	der, err := x509.CreateCertificate(rand.Reader, tmpl, old.cert, key.Public(), old.key)
	if err != nil {
		return nil, fmt.Errorf("sign the new CA with the old one: %w", err)
	}
	cross := append([]string{string(encodeCert(der))}, old.cross...)
	t.next = newAuthority(cert, key, cross[:min(len(cross), maxCross)])
	return caOf(ca.clusterID, t), nil
}

// Switched lets the successor issue. It needs no key.
func (ca *CA) Switched() *CA {
	t := *ca.state.Load()
	if t.next == nil {
		return ca.Snapshot()
	}
	if t.bridge == nil && NeedsBridge(t.current.cert) {
		t.bridge = t.current
	}
	t.current, t.previous, t.next = t.next, t.current, nil
	return caOf(ca.clusterID, t)
}

// Settled accepts only the key that issues.
func (ca *CA) Settled() *CA {
	t := ca.state.Load()
	return caOf(ca.clusterID, trust{current: t.current, bridge: t.bridge})
}

// Established is the CA as it was before a replacement that is in progress. Until that has ended, the old key
// makes an administrator. So what any administrator can get, and keep, must come from this CA.
func (ca *CA) Established() *CA {
	t := *ca.state.Load()
	if t.previous == nil {
		return ca.Settled()
	}
	if t.bridge != nil && t.bridge.pin == t.previous.pin {
		t.bridge = nil
	}
	return caOf(ca.clusterID, trust{current: t.previous, bridge: t.bridge})
}

// WithKeysOf completes a CA with the keys that others have. Of two certificates for a key, it takes the one that lasts longer.
func (ca *CA) WithKeysOf(others ...*CA) *CA {
	t := *ca.state.Load()
	for _, slot := range t.slots() {
		for _, other := range others {
			for _, theirs := range other.state.Load().slots() {
				*slot = (*slot).completedBy(*theirs)
			}
		}
	}
	return caOf(ca.clusterID, t)
}

// completedBy allows nil for both.
func (a *authority) completedBy(other *authority) *authority {
	if a == nil || other == nil || a.pin != other.pin {
		return a
	}
	cert, key := a.cert, a.key
	if other.cert.NotAfter.After(cert.NotAfter) {
		cert = other.cert
	}
	if key == nil {
		key = other.key
	}
	return newAuthority(cert, key, a.cross)
}

// Accepted returns each key whose certificates count as a CA of its own, the issuing one first.
func (ca *CA) Accepted() (all []*CA) {
	for _, a := range ca.state.Load().accepted() {
		all = append(all, caOf(ca.clusterID, trust{current: a}))
	}
	return all
}

// Accepts reports whether the certificates of the key with this pin count.
func (ca *CA) Accepts(pin string) bool { return ca.state.Load().accepts(pin) }

// Knows reports whether a pin is of this CA, now or before a replacement.
func (ca *CA) Knows(pin string) bool {
	return ca.Accepts(pin) || slices.Contains(formerPins(ca.Certificate()), pin)
}

// DescendsFrom reports whether the key that issues is the earlier CA's, or has replaced that. Unlike Knows, it checks the signatures.
func (ca *CA) DescendsFrom(earlier *CA) bool {
	signed := ca.Certificate()
	for _, text := range ca.issuer().cross {
		cross, err := parseCert([]byte(text))
		isLink := err == nil && (pinOf(cross) == ca.Pin() || signed.CheckSignatureFrom(cross) == nil)
		if !isLink {
			return false
		}
		if earlier.Signed(cross) {
			return true
		}
		signed = cross
	}
	return ca.Pin() == earlier.Pin()
}

// Replacements is the number of keys that have issued before the current one.
func (ca *CA) Replacements() int { return len(formerPins(ca.Certificate())) }

// Signed reports whether the key that issues now has signed a certificate.
func (ca *CA) Signed(cert *x509.Certificate) bool {
	return cert.CheckSignatureFrom(ca.Certificate()) == nil
}

// IsIssuerOf is a cheap Signed for a certificate that is known to be genuine.
func (ca *CA) IsIssuerOf(cert *x509.Certificate) bool {
	return len(cert.AuthorityKeyId) == 0 || bytes.Equal(cert.AuthorityKeyId, ca.Certificate().SubjectKeyId)
}

// BundlePEM has the certificates of all accepted keys. It is the CA file of a kubeconfig.
func (ca *CA) BundlePEM() (bundle []byte) {
	for _, a := range ca.state.Load().accepted() {
		bundle = append(bundle, encodeCert(a.cert.Raw)...)
	}
	return bundle
}
