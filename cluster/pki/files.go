package pki

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/shepherd-project/shepherd/api/atomicfile"
	"github.com/shepherd-project/shepherd/api/datadir"
)

// WriteFile replaces a file atomically and durably: after it returns, a crash
// leaves the new content, and before, the old. Only its owner can read it. The
// directory is made with mode 0700 if it is missing.
func WriteFile(path string, data []byte) error {
	if err := atomicfile.SaveShared(path, data, 0o600); err != nil {
		return datadir.DisplayError(fmt.Errorf("write %s: %w", path, err))
	}
	return nil
}

// Names of the files of a PKI directory.
const (
	caCertFile = "ca.crt"
	caKeyFile  = "ca.key"
)

// SaveCA writes the authority into a directory, the key only if it is known.
func SaveCA(dir string, ca *CA) error {
	if key := ca.KeyPEM(); key != nil {
		if err := WriteFile(filepath.Join(dir, caKeyFile), key); err != nil {
			return err
		}
	}
	return WriteFile(filepath.Join(dir, caCertFile), ca.CertPEM())
}

// LoadCA reads what SaveCA wrote. A missing certificate is fs.ErrNotExist; a
// missing key gives a CA that cannot issue.
func LoadCA(dir string) (*CA, error) {
	cert, err := os.ReadFile(filepath.Join(dir, caCertFile))
	if err != nil {
		return nil, fmt.Errorf("read the CA: %w", err)
	}
	key, err := os.ReadFile(filepath.Join(dir, caKeyFile))
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, fmt.Errorf("read the CA's key: %w", err)
	}
	ca, err := ParseCA(cert, key)
	if err != nil {
		return nil, fmt.Errorf("read the CA in %s: %w", dir, err)
	}
	return ca, nil
}
