package join

import (
	"crypto/ecdsa"
	"crypto/hpke"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/shepherd-project/shepherd/cluster/pki"
	"github.com/shepherd-project/shepherd/fsm"
)

// Replacing the CA. One replicated record has the phase. Servers and agents follow it, and only the
// operator's request moves it on, when every member has confirmed it:
//
//	CATrust   everybody accepts both keys; the old one issues
//	CAIssue   the servers issue with the new key, for themselves and for the operator
//	CARenew   each node gets a new certificate, and new tokens for its pods
//	CARefuse  everybody refuses the old key; the operator replaces the data key, the join tokens and the backup passphrase
//	CADone
//
// Invariant: a member is at most one phase behind, and members in adjacent phases accept each other. So the cluster
// can stay in any phase, and a server that starts reaches its peers with what its own disk has.
//
// A thief may have the old key, so its signature alone earns neither the new key nor a new certificate:
//
//   - The record has the new key encrypted for each server that responded at its member's address at the beginning.
//   - A node must hold the key for which its name is reserved.
//   - An administrator must hold a key that the record lists. The operator and the servers have just drawn those.
//   - No machine joins. Backups and users' certificates have the old key until that is refused.

// CAPhase is a step in the replacement of the CA.
type CAPhase string

// The phases, in their order. They are stored.
const (
	CATrust  CAPhase = "trust"
	CAIssue  CAPhase = "issue"
	CARenew  CAPhase = "renew"
	CARefuse CAPhase = "refuse"
	CADone   CAPhase = "done"
)

// AwaitsNodes reports whether each node must confirm the phase.
func (p CAPhase) AwaitsNodes() bool { return p != CAIssue && p != CADone }

// CAKey is the key of the record. It is absent before the first replacement.
var CAKey = fsm.Key{Resource: fsm.ReservationResource, Name: "ca/rotation"}

// sealedKeyInfo binds an encrypted CA to its purpose.
const sealedKeyInfo = "shepherd-ca-rotation/1"

var errNoSealedKey = errors.New("the new CA key was not encrypted for this server, which has joined or changed its own key since")

// CARecord is the data at CAKey.
type CARecord struct {
	Version int     `json:"version"`
	Phase   CAPhase `json:"phase"`
	// Pin is that of the new key.
	Pin string `json:"pin,omitempty"`
	// Trust is the CA of this phase, without its keys.
	Trust string `json:"trust,omitempty"`
	// Sealed has the CA with its keys for each server, by the hash of that server's key.
	Sealed map[string][]byte `json:"sealed,omitempty"`
	// Admins are the keys for which an administrator gets a certificate of the new CA.
	Admins []string  `json:"admins,omitempty"`
	Began  time.Time `json:"began,omitzero"`
	// Bridged is the time before which a container must have started to need the CA's bridge.
	Bridged time.Time `json:"bridged,omitzero"`
	// RetiresPassphrase says that no backup may leave the servers with a passphrase from before CARefuse.
	RetiresPassphrase bool `json:"retiresPassphrase,omitempty"`

	revision uint64 // 0 if there is no record
}

// ReadCARecord returns a record in the phase CADone if there is none.
func ReadCARecord(view *fsm.View) (CARecord, error) {
	o := view.Get(CAKey)
	if o == nil {
		return CARecord{Version: 1, Phase: CADone}, nil
	}
	r := CARecord{revision: o.Modified}
	if err := json.Unmarshal(o.Data, &r); err != nil {
		return r, fmt.Errorf("read the state of the CA: %w", err)
	}
	if r.Version != 1 {
		return r, fmt.Errorf("read the state of the CA: format %d, and this build supports format 1", r.Version)
	}
	return r, nil
}

// Stage names one phase of one replacement.
func (r CARecord) Stage() string { return fmt.Sprintf("%s:%.12s", r.Phase, r.Pin) }

// RefusesOldKey reports whether the replacement has reached CARefuse.
func (r CARecord) RefusesOldKey() bool { return r.Phase == CARefuse || r.Phase == CADone }

// ReplacedCA identifies the last replacement. It is empty if there was none, or while one is in progress.
func ReplacedCA(view *fsm.View) string {
	if r, err := ReadCARecord(view); err == nil && r.Phase == CADone {
		return r.Pin
	}
	return ""
}

// RestoredCARecord returns the data at CAKey for a cluster that is restored with a settled CA, or nil if it needs none.
func RestoredCARecord(ca *pki.CA, retiresPassphrase bool, now time.Time) ([]byte, error) {
	if ca.IsPlain() {
		return nil, nil
	}
	r := CARecord{Version: 1, Phase: CADone, Pin: ca.Pin(), Trust: string(ca.EncodePublic()), RetiresPassphrase: retiresPassphrase}
	if ca.HasBridge() {
		r.Bridged = now.UTC() // the restored state does not know all containers that run
	}
	return json.Marshal(r)
}

// beginCA returns the first record of a replacement. It draws the new key.
func beginCA(before CARecord, ca *pki.CA, servers []*x509.Certificate, admins []string, now time.Time) (CARecord, error) {
	both, err := ca.WithSuccessor(now)
	if err != nil {
		return CARecord{}, err
	}
	r := CARecord{
		Version: 1, Phase: CATrust, Pin: both.Switched().Pin(), Trust: string(both.EncodePublic()),
		Sealed: map[string][]byte{}, Admins: admins, Began: now.UTC(), Bridged: before.Bridged, RetiresPassphrase: true,
	}
	for _, cert := range servers {
		if r.Sealed[pki.CertKeyHash(cert)], err = sealFor(cert, both.Encode()); err != nil {
			return r, fmt.Errorf("encrypt the new CA key for %s: %w", cert.Subject.CommonName, err)
		}
	}
	return r, nil
}

// next returns the record of the following phase. After CADone it ends the bridge, unless a container needs that.
func (r CARecord) next(now time.Time, needsBridge bool) (CARecord, error) {
	ca, err := pki.DecodeCA([]byte(r.Trust))
	if err != nil {
		return r, err
	}
	switch r.Phase {
	case CATrust:
		r.Phase, ca = CAIssue, ca.Switched()
	case CAIssue:
		r.Phase = CARenew
	case CARenew:
		r.Phase, ca = CARefuse, ca.Settled()
		if ca.HasBridge() && r.Bridged.IsZero() {
			r.Bridged = now.UTC()
		}
	default:
		r.Phase, r.Sealed, r.Admins = CADone, nil, nil
		if !needsBridge {
			ca, r.Bridged = ca.WithoutBridge(), time.Time{}
		}
	}
	r.Trust = string(ca.EncodePublic())
	return r, nil
}

// forServer returns the record's CA with its keys, for a server that has this CA and this key of its own.
func (r CARecord) forServer(own *pki.CA, key *ecdsa.PrivateKey) (*pki.CA, error) {
	ca, err := pki.DecodeCA([]byte(r.Trust))
	if err != nil {
		return nil, err
	}
	hash, err := pki.KeyHash(key.Public())
	if err != nil {
		return nil, err
	}
	ca = ca.WithKeysOf(own)
	if sealed := r.Sealed[hash]; sealed != nil {
		opened, err := openSealed(key, sealed)
		if err != nil {
			return nil, fmt.Errorf("decrypt the new CA key: %w", err)
		}
		ca = ca.WithKeysOf(opened)
	}
	for _, one := range ca.Accepted() {
		if !one.CanIssue() {
			return nil, errNoSealedKey
		}
	}
	return ca, own.CheckContinuedBy(ca)
}

// sealFor encrypts with HPKE (RFC 9180) for the key of a certificate.
func sealFor(cert *x509.Certificate, plain []byte) ([]byte, error) {
	signing, ok := cert.PublicKey.(*ecdsa.PublicKey)
	if !ok {
		return nil, errors.New("its key is not ECDSA")
	}
	exchange, err := signing.ECDH()
	if err != nil {
		return nil, err
	}
	public, err := hpke.NewDHKEMPublicKey(exchange)
	if err != nil {
		return nil, err
	}
	return hpke.Seal(public, hpke.HKDFSHA256(), hpke.AES256GCM(), []byte(sealedKeyInfo), plain)
}

func openSealed(key *ecdsa.PrivateKey, sealed []byte) (*pki.CA, error) {
	exchange, err := key.ECDH()
	if err != nil {
		return nil, err
	}
	private, err := hpke.NewDHKEMPrivateKey(exchange)
	if err != nil {
		return nil, err
	}
	plain, err := hpke.Open(private, hpke.HKDFSHA256(), hpke.AES256GCM(), []byte(sealedKeyInfo), sealed)
	if err != nil {
		return nil, err
	}
	return pki.DecodeCA(plain)
}

// FollowCA stores and uses the CA of a record. Renew then replaces the certificates of another key. The caller must have
// caught up with a leader: an older record would take this server back to a key that its peers refuse.
func (h *Home) FollowCA(r CARecord) error {
	if r.Trust == "" {
		return nil
	}
	ca, err := r.forServer(h.CA, h.Server.Key())
	if err != nil {
		return err
	}
	if err := pki.SaveCA(h.pki(), ca); err != nil {
		return err
	}
	return h.CA.Adopt(ca)
}
