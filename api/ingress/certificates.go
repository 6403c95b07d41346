package ingress

import (
	"bytes"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/ingress/routetable"
	"github.com/shepherd-project/shepherd/api/wire"
)

// KeyPair is the checked content of a TLS Secret.
type KeyPair struct {
	routetable.Certificate
	// Err says why it cannot be used.
	Err error
	// Passwords are the hashes that the Secret has for basic authentication, whatever Err is.
	Passwords Passwords

	names               []string
	notBefore, notAfter time.Time
	// damagedChain is no Err, because some clients accept such a chain.
	damagedChain bool
	// assumed marks the stand-in for a Secret that was not read. It is valid for every host.
	assumed bool
}

// maxKeyPairBytes limits what one Secret adds to every table.
const maxKeyPairBytes = 64 << 10

var errNoSecret = errors.New("it does not exist")

// ParseSecret checks a Secret, which may be nil. That is expensive, so callers keep the result.
func ParseSecret(s *corev1.Secret) KeyPair {
	if s == nil {
		return KeyPair{Err: errNoSecret}
	}
	pair := parseKeyPair(s)
	pair.Passwords = ParsePasswords(s)
	return pair
}

func parseKeyPair(s *corev1.Secret) KeyPair {
	chain, key := s.Data[corev1.TLSCertKey], s.Data[corev1.TLSPrivateKeyKey]
	if len(chain) == 0 || len(key) == 0 {
		return KeyPair{Err: errors.New("it needs both tls.crt and tls.key")}
	} else if len(chain)+len(key) > maxKeyPairBytes {
		return KeyPair{Err: fmt.Errorf("tls.crt and tls.key exceed %d KiB", maxKeyPairBytes>>10)}
	}
	pair, err := tls.X509KeyPair(chain, key)
	if err != nil {
		return KeyPair{Err: err}
	}
	leaf, err := x509.ParseCertificate(pair.Certificate[0])
	if err != nil {
		return KeyPair{Err: err}
	}
	_, err = x509.ParseCertificates(slices.Concat(pair.Certificate[1:]...))
	skipped := bytes.Count(chain, []byte("-----BEGIN CERTIFICATE-----")) > len(pair.Certificate) // the PEM decoder ignores a broken block
	return KeyPair{
		Certificate: routetable.Certificate{Chain: chain, Key: key},
		names:       leaf.DNSNames, notBefore: leaf.NotBefore, notAfter: leaf.NotAfter, damagedChain: err != nil || skipped,
	}
}

func (p KeyPair) covers(host string) bool {
	return host == anyHost || slices.ContainsFunc(p.names, func(name string) bool {
		return strings.EqualFold(name, host) || strings.EqualFold(name, wildcardOf(host).name)
	})
}

// clockSkew is how far a CA's clock may be ahead.
const clockSkew = time.Minute

// verify returns why clients of a host would reject the pair. A zero now skips the dates.
func (p KeyPair) verify(host string, now time.Time) error {
	switch {
	case p.Err != nil, p.assumed:
		return p.Err
	case p.damagedChain:
		return errors.New("an intermediate certificate in tls.crt is damaged or cut off")
	case !p.covers(host):
		return fmt.Errorf("its certificate is not valid for %s", host)
	case !now.IsZero() && (now.After(p.notAfter) || now.Add(clockSkew).Before(p.notBefore)):
		return fmt.Errorf("its certificate is valid only from %s until %s", p.notBefore.Format(time.RFC3339), p.notAfter.Format(time.RFC3339))
	}
	return nil
}

// LastGoodName names the leader's copy of the last good certificate of a Secret.
func LastGoodName(secret Name) Name {
	sum := sha256.Sum256([]byte(secret.String()))
	return Name{Namespace: wire.IngressNamespace, Name: fmt.Sprintf("ingress-last-good-%x", sum[:16])}
}

// certificate is what one host gets from one Secret.
type certificate struct {
	secret Name
	// source is the Secret or its LastGoodName. It is zero if neither can be served.
	source Name
	// fault is what is wrong with the Secret for this host.
	fault error
}

func (c certificate) usable() bool { return c.source != Name{} }

// problem describes the fault, if the Secret's own certificate is not served.
func (c certificate) problem(reason string) *Problem {
	switch {
	case c.source == c.secret:
		return nil
	case c.usable():
		return problemf(reason, "Secret %s: %v. Its last good certificate is served until you correct it", c.secret.Name, c.fault)
	}
	return problemf(reason, "Secret %s: %v. A host without another certificate gets a placeholder, which clients reject", c.secret.Name, c.fault)
}

// tableKeys returns the keys of the usable ones in the table.
func tableKeys(all []certificate) (keys []string) {
	for _, c := range all {
		if c.usable() {
			keys = append(keys, c.source.String())
		}
	}
	return keys
}

// certificate chooses between a Secret and its last good certificate.
//
// No change of a Secret takes a working certificate from a host. The last good one replaces a Secret
// that cannot be parsed. It replaces one with wrong names, dates or intermediates only while it is valid itself, so a
// deliberate change is never held back in favor of a certificate that clients reject too.
func (b *builder) certificate(secret Name, host string) certificate {
	pair := b.loadKeyPair(secret, secret, b.KeyPair)
	c := certificate{secret: secret, fault: pair.verify(host, b.Now)}
	if pair.Err == nil {
		c.source = secret
	}
	if c.fault == nil || b.LastGood == nil {
		return c
	}
	name := LastGoodName(secret)
	last := b.loadKeyPair(name, secret, b.LastGood)
	if last.Err == nil && pair.Err != nil || last.verify(host, b.Now) == nil {
		c.source = name
	}
	return c
}

// loadKeyPair reads the pair of a source once, and charges it to the namespace of its Secret.
func (b *builder) loadKeyPair(source, secret Name, read func(Name) KeyPair) KeyPair {
	pair, known := b.keyPairs[source]
	if !known {
		pair = read(secret)
		if problem := b.charge(secret.Namespace, usage{certificateBytes: base64.StdEncoding.EncodedLen(len(pair.Chain) + len(pair.Key))}); problem != nil {
			pair = KeyPair{Err: errors.New(problem.Message)}
		}
		b.keyPairs[source] = pair
	}
	return pair
}

// maxLastGood limits the copies that nodes read at one time, whose grants share one record.
const maxLastGood = 5000

// grantSecrets puts the certificates and passwords of the sites and listeners that are served into the table. An
// absent Secret is granted too, so that nodes can wait for it.
func (b *builder) grantSecrets() {
	for _, s := range b.sites {
		if s.conflict == nil && s.port != 0 {
			b.grantCertificates(s.certificates)
			b.grantPasswords(s.passwords)
		}
	}
	for _, g := range b.out.Gateways {
		for _, l := range g.Listeners {
			if l.accepted() {
				b.grantCertificates(l.certificates)
			}
		}
	}
}

func (b *builder) grantCertificates(all []certificate) {
	for _, c := range all {
		b.out.Secrets.Set(c.secret, true)
		b.out.Grant(c.secret.Namespace, wire.GrantedSecrets, c.secret.Name)
		if c.fault != nil && b.LastGood != nil {
			b.out.Secrets.Set(LastGoodName(c.secret), true)
		}
		if !c.usable() {
			continue
		}
		b.out.Table.Certificates.Set(c.source.String(), b.keyPairs[c.source].Certificate)
		if c.source != c.secret && b.out.Grants[c.source.Namespace][wire.GrantedSecrets].Len() < maxLastGood {
			b.out.Grant(c.source.Namespace, wire.GrantedSecrets, c.source.Name)
		}
	}
}
