package pki

import (
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"math/big"
	"os"
	"path/filepath"
	"testing"
)

func TestOpenSourceSaysWhetherTheKeyIsAtFault(t *testing.T) {
	other, err := NewKey()
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{SerialNumber: big.NewInt(1)}
	der, err := x509.CreateCertificate(rand.Reader, template, template, other.Public(), other)
	if err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		file    string
		content []byte
		ofKey   bool
	}{
		"a damaged key":         {"node.key", []byte("damaged"), true},
		"another key":           {"node.crt", pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), true},
		"no certificate":        {"node.crt", []byte("damaged"), false},
		"a damaged certificate": {"node.crt", pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der[1:]}), false},
	} {
		dir := filepath.Join(t.TempDir(), "private key node.key") // each error quotes these words
		if err := errors.Join(os.Mkdir(dir, 0o700), os.WriteFile(filepath.Join(dir, c.file), c.content, 0o600)); err != nil {
			t.Fatal(err)
		}
		if _, err := OpenSource(dir, "node"); err == nil || errors.Is(err, ErrKey) != c.ofKey {
			t.Errorf("%s: got %v, want ErrKey to be %v", name, err, c.ofKey)
		}
	}
}
