package pki

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/base64"
	"encoding/hex"
	"encoding/pem"
	"errors"
	"fmt"
	"math/big"
	"net"
	"net/url"
	"strings"
	"sync/atomic"
	"time"

	"github.com/shepherd-project/shepherd/api/wire"
)

const (
	// Backdate is how long before its issue a certificate begins, so that
	// machines whose clock is behind accept it.
	Backdate = wire.CertificateBackdate
	// userBackdate is Backdate for users, whom only servers check, by the cluster's time.
	userBackdate = 5 * time.Minute
	// DefaultTTL is how long certificates of servers, agents and
	// administrators live after their issue.
	DefaultTTL = 365 * 24 * time.Hour
	// caTTL is how long the CA's certificate lives. It is renewed, for the same
	// key, when less than half of that is left.
	caTTL = 10 * 365 * 24 * time.Hour
)

// caBeginning is when the certificate of a CA begins. It does not depend on a clock: one that is
// ahead would make a root that nobody accepts, and copies of a root cannot be called back.
var caBeginning = time.Unix(0, 0).UTC()

// CA is a cluster's certificate authority. Its certificate is renewed for the same key, and trust.go
// has the steps that replace the key. Safe for concurrent use.
type CA struct {
	clusterID string
	state     atomic.Pointer[trust]
}

// NewCA makes the authority of a new cluster, with a random cluster ID.
func NewCA(now time.Time) (*CA, error) { return newCA("", now) }

// rehearsalSuffix ends the cluster ID of a rehearsal. So each member knows that it is in one before it reaches a server.
const rehearsalSuffix = "-rehearsal"

// NewRehearsalCA is NewCA for a test restore.
func NewRehearsalCA(now time.Time) (*CA, error) { return newCA(rehearsalSuffix, now) }

// IsRehearsal reports whether a cluster ID is from NewRehearsalCA.
func IsRehearsal(clusterID string) bool { return strings.HasSuffix(clusterID, rehearsalSuffix) }

func newCA(suffix string, now time.Time) (*CA, error) {
	var raw [8]byte
	_, _ = rand.Read(raw[:]) // never fails: crypto/rand ends the process instead
	clusterID := hex.EncodeToString(raw[:]) + suffix
	key, err := NewKey()
	if err != nil {
		return nil, err
	}
	cert, err := signCA(rootTemplate(clusterID), key, now)
	if err != nil {
		return nil, err
	}
	return caOf(clusterID, trust{current: newAuthority(cert, key, nil)}), nil
}

// rootTemplate has no limit of the path length, so that the key can sign its successor.
func rootTemplate(clusterID string) *x509.Certificate {
	return &x509.Certificate{
		Subject:               pkix.Name{CommonName: "shepherd-ca-" + clusterID, Organization: []string{"shepherd"}},
		URIs:                  []*url.URL{{Scheme: "shepherd", Host: clusterID, Path: "/" + roleCA}},
		KeyUsage:              x509.KeyUsageCertSign | x509.KeyUsageCRLSign,
		BasicConstraintsValid: true,
		IsCA:                  true,
	}
}

// signCA makes the CA's certificate, good for at least caTTL from now.
func signCA(tmpl *x509.Certificate, key *ecdsa.PrivateKey, now time.Time) (*x509.Certificate, error) {
	tmpl.SerialNumber, tmpl.NotBefore = newSerial(), caBeginning
	if end := now.Add(caTTL).UTC(); end.After(tmpl.NotAfter) {
		tmpl.NotAfter = end
	}
	der, err := x509.CreateCertificate(rand.Reader, tmpl, tmpl, key.Public(), key)
	if err != nil {
		return nil, fmt.Errorf("sign the CA certificate: %w", err)
	}
	return x509.ParseCertificate(der)
}

// NeedsRenewal reports whether less than half of the life of the CA's
// certificate is left, or an earlier release made it by a clock that was ahead.
func (ca *CA) NeedsRenewal(now time.Time) bool {
	cert := ca.Certificate()
	return now.After(cert.NotAfter.Add(-caTTL/2)) || now.Before(cert.NotBefore) && cert.NotBefore.After(caBeginning)
}

// Renewed is the same authority with a certificate that lives longer. Name
// and key stay, and with them the pin of every token: what the one
// has issued is good with the other's certificate as the root, so that servers
// renew it each on its own, and nobody needs to be told.
func (ca *CA) Renewed(now time.Time) (*CA, error) {
	t := *ca.state.Load()
	old := t.current
	if old.key == nil {
		return nil, errors.New("renew the CA certificate: the CA's key is not on this machine")
	}
	tmpl := *old.cert
	cert, err := signCA(&tmpl, old.key, now)
	if err != nil {
		return nil, err
	}
	t.current = newAuthority(cert, old.key, old.cross)
	return caOf(ca.clusterID, t), nil
}

// ParseCA reads an authority from PEM. Without keyPEM the result can verify
// but not issue.
func ParseCA(certPEM, keyPEM []byte) (*CA, error) {
	cert, err := parseCert(certPEM)
	if err != nil {
		return nil, fmt.Errorf("CA certificate: %w", err)
	}
	if !cert.IsCA {
		return nil, errors.New("CA certificate: not a certificate authority")
	}
	var clusterID string
	for _, u := range cert.URIs {
		if u.Scheme == "shepherd" && u.Path == "/"+roleCA {
			clusterID = u.Host
		}
	}
	if err := CheckName(clusterID); err != nil {
		return nil, fmt.Errorf("CA certificate: cluster ID %q: %w", clusterID, err)
	}
	var key *ecdsa.PrivateKey
	if len(keyPEM) > 0 {
		if key, err = parseKey(keyPEM); err != nil {
			return nil, fmt.Errorf("CA key: %w", err)
		}
		if !key.PublicKey.Equal(cert.PublicKey) {
			return nil, errors.New("CA key: it does not belong to the CA certificate")
		}
	}
	return caOf(clusterID, trust{current: newAuthority(cert, key, nil)}), nil
}

// ClusterID names the cluster.
func (ca *CA) ClusterID() string { return ca.clusterID }

// CertPEM is the certificate of the key that issues now. Clients need BundlePEM.
func (ca *CA) CertPEM() []byte { return encodeCert(ca.Certificate().Raw) }

// Certificate is the CA's certificate as it is now. The caller must not change
// it.
func (ca *CA) Certificate() *x509.Certificate { return ca.issuer().cert }

// CanIssue reports whether the CA's key is known here.
func (ca *CA) CanIssue() bool { return ca.issuer().key != nil }

// KeyPEM is the CA's private key, nil where it is not known. It goes to
// servers alone and is written with mode 0600 alone.
func (ca *CA) KeyPEM() []byte {
	key := ca.issuer().key
	if key == nil {
		return nil
	}
	return encodeKeyOrPanic(key)
}

// Pin is the hash of the CA's public key, as tokens carry it.
func (ca *CA) Pin() string { return ca.issuer().pin }

func pinOf(cert *x509.Certificate) string {
	sum := sha256.Sum256(cert.RawSubjectPublicKeyInfo)
	return base64.RawURLEncoding.EncodeToString(sum[:])
}

// Request is what a certificate shall say.
type Request struct {
	Role Role
	// Name is the server's Raft ID, the node's name, the administrator's or the user's.
	Name string
	// Groups are those of a user. Ignored for others.
	Groups []string
	// Public is the holder's key, ECDSA P-256 but for users.
	Public any
	// Hosts are host names and IP addresses that a server is reached at, in
	// addition to localhost and the loopback addresses. Ignored for others.
	Hosts []string
	// TTL is the life after now; zero means DefaultTTL.
	TTL time.Duration
	// Generation is that of an administrator; see AdminCredential.
	Generation string
}

// Issue signs a certificate and returns it in PEM, but for users followed by the
// CA's: a joiner finds the pinned CA at the end of the chain that the server presents. A server's
// chain also has the cross certificates.
func (ca *CA) Issue(req Request, now time.Time) ([]byte, error) {
	issuer := ca.issuer()
	if issuer.key == nil {
		return nil, errors.New("issue a certificate: the CA's key is not on this machine")
	}
	id := Identity{Role: req.Role, Name: req.Name, ClusterID: ca.clusterID}
	if err := id.validate(); err != nil {
		return nil, fmt.Errorf("issue a certificate: %w", err)
	}
	root := issuer.cert
	groups, backdate, behind := id.Groups(), Backdate, encodeCert(root.Raw)
	if id.Role == RoleUser {
		groups, backdate, behind = req.Groups, userBackdate, nil
	} else if public, ok := req.Public.(*ecdsa.PublicKey); !ok || public.Curve != elliptic.P256() {
		return nil, fmt.Errorf("issue a certificate for %s: the key must be ECDSA P-256", id)
	}
	ttl := req.TTL
	if ttl <= 0 {
		ttl = DefaultTTL
	}
	if !now.Before(root.NotAfter) {
		return nil, fmt.Errorf("issue a certificate for %s: the CA certificate expired on %s; a server renews it when it starts", id, root.NotAfter.Format(time.RFC3339))
	}
	tmpl := &x509.Certificate{
		SerialNumber: newSerial(),
		Subject:      pkix.Name{CommonName: id.User(), Organization: groups, SerialNumber: req.Generation},
		URIs:         []*url.URL{id.URI()},
		NotBefore:    now.Add(-backdate).UTC(),
		NotAfter:     now.Add(ttl).UTC(),
		KeyUsage:     x509.KeyUsageDigitalSignature,
		ExtKeyUsage:  []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
	}
	if tmpl.NotAfter.After(root.NotAfter) {
		tmpl.NotAfter = root.NotAfter
	}
	if id.Role == RoleServer {
		tmpl.ExtKeyUsage = append(tmpl.ExtKeyUsage, x509.ExtKeyUsageServerAuth)
		tmpl.DNSNames, tmpl.IPAddresses = subjectAltNames(req.Hosts)
		behind = append([]byte(strings.Join(issuer.cross, "")), behind...)
	}
	der, err := x509.CreateCertificate(rand.Reader, tmpl, root, req.Public, issuer.key)
	if err != nil {
		return nil, fmt.Errorf("issue a certificate for %s: %w", id, err)
	}
	return append(encodeCert(der), behind...), nil
}

// IssueCSR is Issue for a signing request in PEM. The identity is the
// caller's decision: of the CSR only its key counts, and for servers its
// host names and addresses.
func (ca *CA) IssueCSR(csrPEM []byte, req Request, now time.Time) ([]byte, error) {
	csr, err := ParseCSR(csrPEM)
	if err != nil {
		return nil, err
	}
	req.Public = csr.PublicKey
	req.Hosts = append(append([]string{}, req.Hosts...), csr.DNSNames...)
	for _, ip := range csr.IPAddresses {
		req.Hosts = append(req.Hosts, ip.String())
	}
	return ca.Issue(req, now)
}

// ParseCSR reads a signing request and checks that its sender holds the key.
func ParseCSR(csrPEM []byte) (*x509.CertificateRequest, error) {
	block, _ := pem.Decode(csrPEM)
	if block == nil || block.Type != "CERTIFICATE REQUEST" {
		return nil, errors.New("signing request: not a PEM-encoded CERTIFICATE REQUEST")
	}
	csr, err := x509.ParseCertificateRequest(block.Bytes)
	if err != nil {
		return nil, fmt.Errorf("signing request: %w", err)
	}
	if err := csr.CheckSignature(); err != nil {
		return nil, fmt.Errorf("signing request: invalid signature: %w", err)
	}
	if public, ok := csr.PublicKey.(*ecdsa.PublicKey); !ok || public.Curve != elliptic.P256() {
		return nil, errors.New("signing request: the key must be ECDSA P-256")
	}
	return csr, nil
}

// NewCSR makes a signing request in PEM for the key. Hosts matter to servers.
func NewCSR(key *ecdsa.PrivateKey, hosts []string) ([]byte, error) {
	tmpl := &x509.CertificateRequest{Subject: pkix.Name{CommonName: "shepherd"}}
	for _, h := range hosts {
		if ip := net.ParseIP(h); ip != nil {
			tmpl.IPAddresses = append(tmpl.IPAddresses, ip)
		} else {
			tmpl.DNSNames = append(tmpl.DNSNames, h)
		}
	}
	der, err := x509.CreateCertificateRequest(rand.Reader, tmpl, key)
	if err != nil {
		return nil, fmt.Errorf("create a signing request: %w", err)
	}
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE REQUEST", Bytes: der}), nil
}

// subjectAltNames sorts hosts into names and addresses, adding those that
// every server is reached at from its own machine.
func subjectAltNames(hosts []string) (names []string, ips []net.IP) {
	seen := map[string]bool{"": true}
	for _, h := range append([]string{ServerName, "127.0.0.1", "::1"}, hosts...) {
		ip := net.ParseIP(h)
		if ip != nil {
			h = ip.String()
		}
		if seen[h] {
			continue
		}
		seen[h] = true
		if ip != nil {
			ips = append(ips, ip)
		} else {
			names = append(names, h)
		}
	}
	return names, ips
}

func newSerial() *big.Int {
	var raw [16]byte
	_, _ = rand.Read(raw[:]) // never fails: crypto/rand ends the process instead
	raw[0] &= 0x7f           // serial numbers are positive
	raw[0] |= 0x40           // and not zero
	return new(big.Int).SetBytes(raw[:])
}
