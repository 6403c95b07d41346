package pki

import (
	"crypto/hkdf"
	"crypto/hmac"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"encoding/binary"
	"slices"
	"strings"
	"time"
)

const (
	passPrefix = "shepherd-pass/1 "
	// passLife is for how long a pass is good, and by how much the clocks of two
	// servers may differ for it.
	passLife = 10 * time.Minute
)

// PeerConfig is ClientConfig for a server that calls another one. Beside the protocol
// that it wants to speak it offers a pass: a protocol name that proves, before anything
// costly was done, that whoever calls holds the CA's key. Only servers do.
//
// A pass is no credential: the certificate is asked for as always, and a caller
// without a good one only waits in line with strangers. Who listens between two
// servers can use it, too, until it ends. Servers that know nothing of passes ignore
// the name.
func (v *Verifier) PeerConfig(source *Source, protocol string) *tls.Config {
	cfg := v.ClientConfig(source)
	cfg.NextProtos = []string{protocol}
	if issuer := v.ca.issuer(); issuer.key != nil {
		cfg.NextProtos = append(cfg.NextProtos, passPrefix+base64.RawURLEncoding.EncodeToString(issuer.pass(v.time())))
	}
	return cfg
}

// HasPass reports whether one of the protocol names is a good pass.
func (v *Verifier) HasPass(protocols []string) bool {
	for _, name := range protocols {
		text, ok := strings.CutPrefix(name, passPrefix)
		if !ok || !v.ca.CanIssue() {
			continue
		}
		pass, err := base64.RawURLEncoding.DecodeString(text)
		if err != nil || len(pass) != 8+sha256.Size {
			return false
		}
		at := time.Unix(int64(binary.BigEndian.Uint64(pass)), 0)
		isItsPass := func(a *authority) bool { return a.key != nil && hmac.Equal(pass, a.pass(at)) }
		return v.time().Sub(at).Abs() <= passLife && slices.ContainsFunc(v.ca.state.Load().accepted(), isItsPass)
	}
	return false
}

func (v *Verifier) time() time.Time {
	if v.now == nil {
		return time.Now()
	}
	return v.now()
}

// pass is the time in seconds and its authentication code.
func (a *authority) pass(at time.Time) []byte {
	out := binary.BigEndian.AppendUint64(nil, uint64(at.Unix()))
	mac := hmac.New(sha256.New, a.passKey())
	mac.Write(out)
	return mac.Sum(out)
}

// derive makes a secret for one purpose out of the CA's key. Every server has that key,
// so all of them derive the same, and none has to be told.
func (a *authority) derive(purpose string, size int) []byte {
	der, err := x509.MarshalPKCS8PrivateKey(a.key)
	if err != nil {
		panic("the CA's key cannot be encoded: " + err.Error()) // it came out of such an encoding
	}
	secret, err := hkdf.Key(sha256.New, der, nil, purpose, size)
	if err != nil {
		panic(err) // only for lengths that no hash can give
	}
	return secret
}
