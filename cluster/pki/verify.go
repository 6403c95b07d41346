package pki

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"
)

// Verifier checks certificates against one cluster's CA. It goes by the CA's
// key: when the CA's own certificate ends does not matter, so that a machine
// which holds an old one need not be told of its renewal. Safe for concurrent
// use.
type Verifier struct {
	ca   *CA
	pool *x509.CertPool
	now  func() time.Time
	// member: see NewMemberVerifier.
	member bool

	mu    sync.Mutex
	known map[string]verified // by the whole certificate, which is faster to look up than its hash
}

// verified is a chain that was checked; its signature stays good, so that
// only the clock and the CA's accepted keys need another look.
type verified struct {
	id                  Identity
	issuer              string // its pin
	notBefore, notAfter time.Time
}

// maxKnown bounds the memory of checked certificates.
const maxKnown = 4096

// NewVerifier returns a verifier that reads the time from now. Nil: it takes
// certificates of any time.
func NewVerifier(ca *CA, now func() time.Time) *Verifier {
	pool := x509.NewCertPool()
	pool.AddCert(ca.Certificate())
	return &Verifier{ca: ca, pool: pool, now: now, known: map[string]verified{}}
}

// NewMemberVerifier is NewVerifier for a server, which a wrong clock must not cut off:
//
//   - The dates of a server's certificate do not count. Servers must talk to agree on the time, and
//     each has the CA's key, so it could give itself any dates. Only removal expels one.
//   - An administrator's certificate is good before its beginning. Somebody must get in after a
//     clock was ahead.
func NewMemberVerifier(ca *CA, now func() time.Time) *Verifier {
	v := NewVerifier(ca, now)
	v.member = true
	return v
}

// Verify returns who the peer's certificate stands for. It fails with an
// error that wraps ErrNoCertificate, ErrForeign, ErrExpired, ErrNotYet, ErrNoIdentity or,
// where roles are given and none is the certificate's, ErrWrongRole.
func (v *Verifier) Verify(chain []*x509.Certificate, roles ...Role) (Identity, error) {
	if len(chain) == 0 {
		return Identity{}, ErrNoCertificate
	}
	found, err := v.lookupChain(chain)
	if err != nil {
		return Identity{}, err
	}
	now := found.notBefore
	if v.now != nil && !(v.member && found.id.Role == RoleServer) {
		now = v.now()
	}
	if now.After(found.notAfter) {
		return Identity{}, fmt.Errorf("%w: the certificate of %s expired on %s, and the local time is %s", ErrExpired, found.id, found.notAfter.Format(time.RFC3339), now.Format(time.RFC3339))
	}
	if now.Before(found.notBefore) && !(v.member && found.id.Role == RoleAdmin) {
		return Identity{}, fmt.Errorf("%w: the certificate of %s is valid from %s, and the local time is %s", ErrNotYet, found.id, found.notBefore.Format(time.RFC3339), now.Format(time.RFC3339))
	}
	if len(roles) > 0 && !slices.Contains(roles, found.id.Role) {
		return Identity{}, fmt.Errorf("%w: it belongs to %s, and only %v may do this", ErrWrongRole, found.id, roles)
	}
	return found.id, nil
}

// Pool holds the CA alone, to hint at it by name: whoever judges, asks Verify.
// The caller must not change it.
func (v *Verifier) Pool() *x509.CertPool { return v.pool }

// lookupChain is lookup for the first certificate, or for the server's certificate behind a bridge.
func (v *Verifier) lookupChain(chain []*x509.Certificate) (verified, error) {
	isBridge := len(chain) > 1 && bytes.Equal(chain[0].RawSubjectPublicKeyInfo, chain[1].RawSubjectPublicKeyInfo)
	if isBridge {
		chain = chain[1:]
	}
	found, err := v.lookup(chain[0])
	if err == nil && isBridge && found.id.Role != RoleServer { // callers read a client's groups from the first certificate
		return verified{}, fmt.Errorf("%w: another certificate precedes that of %s", ErrForeign, found.id)
	}
	if !errors.Is(err, ErrForeign) {
		return found, err
	}
	root := chain[len(chain)-1] // nothing proves it, so it only chooses the words
	if slices.Contains(formerPins(root), v.ca.Pin()) {
		return found, fmt.Errorf("%w: %w while this machine was away; `sheepctl cluster up` brings it back", ErrForeign, ErrReplaced)
	}
	if slices.Contains(formerPins(v.ca.Certificate()), pinOf(root)) {
		return found, fmt.Errorf("%w: %w after this certificate was issued; `sheepctl cluster up` brings its machine back",
			ErrForeign, ErrReplaced)
	}
	return found, err
}

// signerOf returns the accepted authority that has signed a certificate.
func (t *trust) signerOf(leaf *x509.Certificate) (signer *authority, err error) {
	for _, signer = range t.accepted() {
		if err = leaf.CheckSignatureFrom(signer.cert); err == nil {
			break
		}
	}
	return signer, err
}

// lookup checks the signature and the identity, not the clock.
func (v *Verifier) lookup(leaf *x509.Certificate) (verified, error) {
	v.mu.Lock()
	found, ok := v.known[string(leaf.Raw)]
	v.mu.Unlock()
	trust := v.ca.state.Load()
	if ok && trust.accepts(found.issuer) {
		return found, nil
	}
	signer, err := trust.signerOf(leaf)
	if err != nil {
		return verified{}, fmt.Errorf("%w: it was not issued by the CA of cluster %s: %w", ErrForeign, v.ca.clusterID, err)
	}
	id, err := FromCertificate(leaf)
	if err != nil {
		return verified{}, err
	}
	if id.ClusterID != v.ca.clusterID {
		return verified{}, fmt.Errorf("%w: it belongs to cluster %s, this is %s", ErrForeign, id.ClusterID, v.ca.clusterID)
	}
	found = verified{id: id, issuer: signer.pin, notBefore: leaf.NotBefore, notAfter: leaf.NotAfter}
	v.mu.Lock()
	defer v.mu.Unlock()
	if len(v.known) >= maxKnown {
		clear(v.known) // rare, and costs one signature check per certificate
	}
	v.known[string(leaf.Raw)] = found
	return found, nil
}

// ClientConfig is for connections to servers of the cluster. The server is
// known by its certificate's role and cluster, not by the host name that was
// dialled: addresses change, and agents reach servers through pass-throughs.
// source may be nil where no client certificate is needed.
func (v *Verifier) ClientConfig(source *Source) *tls.Config {
	cfg := &tls.Config{
		MinVersion:         tls.VersionTLS13,
		InsecureSkipVerify: true, // VerifyConnection is stricter: it asks for the role
		VerifyConnection: func(cs tls.ConnectionState) error {
			_, err := v.Verify(cs.PeerCertificates, RoleServer)
			return err
		},
	}
	if source != nil {
		cfg.GetClientCertificate = source.GetClientCertificate
	}
	return cfg
}

// PinnedConfig is for the first connection of a joiner, which has only the
// pin from its token. The handshake fails, before anything is sent, unless
// the server shows a CA with that pin and a server certificate of that CA.
func PinnedConfig(pin string, now func() time.Time) *tls.Config {
	return &tls.Config{
		MinVersion:         tls.VersionTLS13,
		InsecureSkipVerify: true, // VerifyConnection checks the pin instead
		VerifyConnection: func(cs tls.ConnectionState) error {
			ca, err := pinnedCA(cs.PeerCertificates, pin)
			if err != nil {
				return err
			}
			_, err = NewVerifier(ca, now).Verify(cs.PeerCertificates, RoleServer)
			return err
		},
	}
}

// RecognizingConfig finds out whether a server of the CA's cluster responds, also if the CA was replaced since.
// It does not prove that, so nothing secret may be sent.
func (ca *CA) RecognizingConfig() *tls.Config {
	return &tls.Config{
		MinVersion:         tls.VersionTLS13, // or the chain lacks its root
		ServerName:         ServerName,
		InsecureSkipVerify: true, // VerifyConnection decides
		VerifyConnection: func(cs tls.ConnectionState) error {
			theirs, err := IssuerIn(cs.PeerCertificates)
			if err != nil {
				return err
			}
			if theirs.clusterID != ca.clusterID {
				return ErrForeign
			}
			_, err = NewVerifier(theirs, nil).Verify(cs.PeerCertificates, RoleServer)
			return err
		},
	}
}

// IssuerIn returns the CA at the end of a member's chain. It checks no signature.
func IssuerIn(chain []*x509.Certificate) (*CA, error) {
	if len(chain) == 0 {
		return nil, ErrNoCertificate
	}
	return ParseCA(encodeCert(chain[len(chain)-1].Raw), nil)
}

// ErrPin is wrapped when the server's CA is not the one that the token names.
var ErrPin = errors.New("the server's CA is not the one that the token pins")

func pinnedCA(chain []*x509.Certificate, pin string) (*CA, error) {
	if len(chain) > 0 {
		root := chain[len(chain)-1]
		if pinOf(root) == pin {
			return IssuerIn(chain)
		}
		if slices.Contains(formerPins(root), pin) {
			return nil, fmt.Errorf("%w: %w; copy the token from a server again", ErrPin, ErrReplaced)
		}
	}
	return nil, fmt.Errorf("%w: copy the token from a server of this cluster again. If the error persists, a proxy or man-in-the-middle is intercepting TLS", ErrPin)
}
