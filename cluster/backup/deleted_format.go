package backup

import (
	"crypto/sha256"
	"encoding/base32"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/cluster/backup/internal/deleted"
)

// The file of a deleted namespace has the format of a backup. Its Header has a Namespace, and its plain body is what
// deleted.State.Write writes. It holds no key of the cluster.

// DeletedNamespace is the last state of a namespace.
type DeletedNamespace struct {
	Header Header
	*deleted.State
}

// DeletionWindow is how long before its namespace an object may be deleted, and still be a part of the last state.
const DeletionWindow = deleted.Window

// IsDeployed reports whether Helm, Argo CD or Flux has made an object. Only then does a restore bring a deleted binding back.
func IsDeployed(obj metav1.Object) bool { return deleted.IsDeployed(obj) }

// IsDeletedName reports whether text is the name of a deleted namespace's file, without a directory.
func IsDeletedName(text string) bool {
	_, ok := deleted.ParseName(text)
	return ok
}

// deletedSecret returns what encrypts a cluster's deleted namespaces. A chosen passphrase is stretched once for all of
// them, because scrypt for each deletion would take 64 MiB on all servers at once. The result has the form of a
// generated passphrase, from which each file gets a key of its own at little cost.
func deletedSecret(passphrase []byte, clusterID string) ([]byte, error) {
	if generated.Match(passphrase) {
		return passphrase, nil
	}
	salt := sha256.Sum256([]byte("deleted namespaces of " + clusterID))
	stretched, err := (&Encryption{KDF: "scrypt", LogN: scryptLogN, R: scryptR, P: 1, Salt: salt[:]}).key(passphrase)
	return []byte("shepherd-" + base32.StdEncoding.WithPadding(base32.NoPadding).EncodeToString(stretched)), err
}

// OpenDeleted reads and checks the file of a deleted namespace.
func (p Passphrase) OpenDeleted(path string) (*DeletedNamespace, error) {
	h, err := ReadHeader(path)
	if err != nil {
		return nil, err
	}
	d := &DeletedNamespace{Header: h}
	for _, passphrase := range append([]string{string(p.Secret)}, p.earlier...) {
		if err = d.open(path, []byte(passphrase)); !errors.Is(err, ErrPassphrase) {
			break
		}
	}
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", path, err)
	}
	return d, nil
}

func (d *DeletedNamespace) open(path string, passphrase []byte) error {
	secret, err := deletedSecret(passphrase, d.Header.ClusterID)
	if err != nil {
		return err
	}
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	_, err = read(f, secret, func(_ Header, _ json.RawMessage, body io.Reader) (err error) {
		if d.State, err = deleted.Read(body); err != nil {
			return asDamage(err)
		}
		return nil
	})
	return err
}
