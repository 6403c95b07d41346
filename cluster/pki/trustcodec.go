package pki

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
)

// trustText is the encoded form of a whole CA.
type trustText struct {
	Version     int                      `json:"version"`
	Authorities map[string]authorityText `json:"authorities"`
	Checksum    uint32                   `json:"checksum"`
}

type authorityText struct {
	Certificate string   `json:"certificate"`
	Key         string   `json:"key,omitempty"`
	Cross       []string `json:"cross,omitempty"`
}

// IsPlain reports whether CertPEM and KeyPEM say all about the CA, as they do until its first replacement.
func (ca *CA) IsPlain() bool {
	t := ca.state.Load()
	return *t == trust{current: t.current} && len(t.current.cross) == 0
}

// Encode returns the whole CA with its keys. It goes to servers alone.
func (ca *CA) Encode() []byte { return ca.encode(true) }

// EncodePublic is Encode without the keys.
func (ca *CA) EncodePublic() []byte { return ca.encode(false) }

func (ca *CA) encode(withKeys bool) []byte {
	out := trustText{Version: 1, Authorities: map[string]authorityText{}}
	for name, slot := range ca.state.Load().slots() {
		a := *slot
		if a == nil {
			continue
		}
		text := authorityText{Certificate: string(encodeCert(a.cert.Raw)), Cross: a.cross}
		if withKeys && a.key != nil {
			text.Key = string(encodeKeyOrPanic(a.key))
		}
		out.Authorities[name] = text
	}
	return out.encode()
}

func (t trustText) encode() []byte {
	t.Checksum = 0
	text, _ := json.Marshal(t) // strings and numbers always encode
	t.Checksum = crc32.ChecksumIEEE(text)
	text, _ = json.Marshal(t)
	return text
}

// DecodeCA is the reverse of Encode and EncodePublic. It accepts no change of their text.
func DecodeCA(text []byte) (*CA, error) {
	var in trustText
	if err := json.Unmarshal(text, &in); err != nil {
		return nil, fmt.Errorf("decode the CA: %w", err)
	}
	if in.Version != 1 {
		return nil, fmt.Errorf("decode the CA: format %d, and this build supports format 1", in.Version)
	}
	if !bytes.Equal(in.encode(), text) {
		return nil, errors.New("decode the CA: checksum mismatch")
	}
	var t trust
	var clusterID string
	for name, a := range in.Authorities {
		one, err := ParseCA([]byte(a.Certificate), []byte(a.Key))
		if err != nil {
			return nil, fmt.Errorf("decode the %s CA: %w", name, err)
		}
		slot := t.slots()[name]
		isForeign := clusterID != "" && clusterID != one.clusterID
		if slot == nil || isForeign {
			return nil, fmt.Errorf("decode the CA: %q is no part of it", name)
		}
		clusterID, *slot = one.clusterID, newAuthority(one.Certificate(), one.issuer().key, a.Cross)
	}
	if t.current == nil {
		return nil, errors.New("decode the CA: it has no current certificate")
	}
	return caOf(clusterID, t), nil
}
