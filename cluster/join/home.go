package join

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/shepherd-project/shepherd/cluster/consensus"
	"github.com/shepherd-project/shepherd/cluster/pki"
	"github.com/shepherd-project/shepherd/cluster/seal"
	"github.com/shepherd-project/shepherd/cluster/storage"
)

// Files of a server's data directory, beside those of the Node.
const (
	serverFile = "server.json"
	pkiDir     = "pki"
	// KubeconfigFile is the administrator's kubeconfig.
	KubeconfigFile = "admin.kubeconfig"
)

// Home is a server's data directory: who the server is, its certificates, and
// the lock that keeps other processes out. Not for concurrent use, except
// through the sources.
type Home struct {
	dir    string
	lock   *os.File
	record serverRecord
	// kubeconfig caches the latest encoding, which would cost an idle server a millisecond in each check.
	kubeconfig struct{ inputs, text string }

	// CA, Server and Admin are nil until there is a server.
	CA            *pki.CA
	Server, Admin *pki.Source
	// Keys are what the log and the snapshots are sealed with.
	Keys *seal.Ring
}

// OpenHome makes the directory if needed, locks it and reads what it holds.
func OpenHome(dir string) (*Home, error) {
	lock, err := storage.Lock(dir)
	if err != nil {
		return nil, err
	}
	h := &Home{dir: dir, lock: lock}
	if err := h.read(); err != nil {
		return nil, errors.Join(err, h.Close())
	}
	return h, nil
}

// Close gives up the lock.
func (h *Home) Close() error { return h.lock.Close() }

func (h *Home) pki() string { return filepath.Join(h.dir, pkiDir) }

func (h *Home) read() error {
	path := filepath.Join(h.dir, serverFile)
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		has, err := storage.HasState(h.dir)
		if err != nil {
			return err
		}
		// A new server would replace the keys of these snapshots. If they are unreadable, its start fails.
		snapshots, _ := os.ReadDir(filepath.Join(h.dir, storage.SnapshotDir))
		if has || slices.ContainsFunc(snapshots, func(e fs.DirEntry) bool { return e.Name() != "lost+found" }) {
			return fmt.Errorf("data directory %s is corrupt: it has a Raft log or snapshots, but its identity file %s is missing; restore that file, or move the directory away and join as a new server", h.dir, serverFile)
		}
		return nil
	}
	if err != nil {
		return storage.Explain("read", path, err)
	}
	if err := json.Unmarshal(text, &h.record); err != nil {
		return fmt.Errorf("data directory %s is corrupt: %s cannot be read (%w)", h.dir, serverFile, err)
	}
	if h.record.Version != 1 {
		return fmt.Errorf("data directory %s was written by a newer version (format %d); this one supports format 1", h.dir, h.record.Version)
	}
	if h.record.Restoring {
		return h.clear()
	}
	if !consensus.IsServerID(h.record.ID, h.record.Name) {
		return fmt.Errorf("data directory %s is corrupt: %s names server %q with ID %q", h.dir, serverFile, h.record.Name, h.record.ID)
	}
	if h.CA, err = pki.LoadCA(h.pki()); err != nil {
		return fmt.Errorf("data directory %s is corrupt: %w", h.dir, err)
	}
	if !h.CA.CanIssue() {
		return fmt.Errorf("data directory %s is corrupt: the CA's key is missing", h.dir)
	}
	if h.CA.ClusterID() != h.record.ClusterID {
		return fmt.Errorf("data directory %s is corrupt: its server belongs to cluster %s, its CA to cluster %s", h.dir, h.record.ClusterID, h.CA.ClusterID())
	}
	if !h.CA.IsPlain() { // a crash may have come before the copies of its certificate and key were written
		if err := pki.SaveCA(h.pki(), h.CA); err != nil {
			return err
		}
	}
	if err := h.finishAside(); err != nil {
		return err
	}
	has, err := storage.HasState(h.dir)
	if err != nil {
		return err
	}
	if h.record.Opened && !has {
		return fmt.Errorf("data directory %s is corrupt: the Raft log of server %s is missing, and with it its votes; move the directory away and join as a new server", h.dir, h.record.ID)
	}
	return h.openSources()
}

func (h *Home) openCertificates() (err error) {
	if h.Server, err = pki.OpenSource(h.pki(), "server"); err != nil {
		return err
	}
	h.Admin, err = pki.OpenSource(h.pki(), "admin")
	return err
}

func (h *Home) openSources() (err error) {
	if err := h.openCertificates(); err != nil {
		return err
	}
	h.Keys, err = seal.OpenRing(filepath.Join(h.dir, seal.FileName), pki.WriteFile)
	return err
}

// clear makes the directory an empty one. The record is removed last.
func (h *Home) clear() error {
	h.record = serverRecord{}
	for _, name := range []string{storage.LogFile, storage.JournalFile, storage.SnapshotDir, serverFile} {
		if err := os.RemoveAll(filepath.Join(h.dir, name)); err != nil {
			return storage.Explain("remove", filepath.Join(h.dir, name), err)
		}
	}
	return nil
}

// remove removes a file, if it is there.
func remove(path string) error {
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return storage.Explain("remove", path, err)
	}
	return nil
}
