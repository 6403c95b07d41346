package join

import (
	"encoding/json"
	"fmt"
	"path/filepath"

	"github.com/shepherd-project/shepherd/cluster/pki"
)

// serverRecord says which server a data directory is. It is written last when
// a directory is set up, so that a directory without it holds nothing yet.
type serverRecord struct {
	Version   int    `json:"version"`
	ClusterID string `json:"clusterID"`
	Name      string `json:"name"`
	ID        string `json:"id"`      // Raft's
	Address   string `json:"address"` // as other servers know it
	// Bootstrap says that this server begins the cluster.
	Bootstrap bool `json:"bootstrap,omitempty"`
	// Opened says that the Raft log has been made: from then on, it must be
	// there, because it holds the server's votes.
	Opened bool `json:"opened,omitempty"`
	// Entered says that the server was made a member at Address.
	Entered bool `json:"entered,omitempty"`
	// Restoring says that a backup is being restored here. The directory is not
	// complete, and holds no server yet.
	Restoring bool `json:"restoring,omitempty"`
	// LeftBehind are the IDs of servers that a recovery on this machine was going to
	// leave behind. The recovery may have failed, so they count only until this
	// server's state can be read.
	LeftBehind []string `json:"leftBehind,omitempty"`
	// Aside is the old ID of a server whose log is being set aside. Via are the
	// addresses at which it joins the cluster again.
	Aside string   `json:"aside,omitempty"`
	Via   []string `json:"via,omitempty"`
}

// Empty reports whether there is no server in the directory yet.
func (h *Home) Empty() bool { return h.record.ID == "" }

// ID is the server's Raft ID.
func (h *Home) ID() string { return h.record.ID }

// Address is where other servers reached it last.
func (h *Home) Address() string { return h.record.Address }

// Name is the server's name.
func (h *Home) Name() string { return h.record.Name }

// MustBootstrap reports whether this server still has to begin its cluster.
func (h *Home) MustBootstrap() bool { return h.record.Bootstrap && !h.record.Opened }

// HasLog reports whether the server's Raft log was ever made.
func (h *Home) HasLog() bool { return h.record.Opened }

// Member reports whether the server was ever made a member.
func (h *Home) Member() bool { return h.record.Entered }

// MustEnter reports whether the server still has to become a member at address.
func (h *Home) MustEnter(address string) bool {
	return !h.record.Entered || h.record.Address != address
}

func (h *Home) save() error {
	text, err := json.MarshalIndent(h.record, "", "  ")
	if err != nil {
		return fmt.Errorf("write %s: %w", serverFile, err)
	}
	return pki.WriteFile(filepath.Join(h.dir, serverFile), append(text, '\n'))
}

// CheckName refuses to run the directory's server under another name.
func (h *Home) CheckName(name string) error {
	if name != "" && name != h.record.Name {
		return fmt.Errorf("data directory %s belongs to server %q, not to %q: use the original name, or another directory", h.dir, h.record.Name, name)
	}
	return nil
}

// CheckToken refuses a token of another cluster than the directory's.
func (h *Home) CheckToken(token pki.Token) error { return checkPin(h.dir, h.CA, token) }

// checkPin allows a token of a former CA, because a machine keeps the file with which it has joined.
func checkPin(dir string, ca *pki.CA, token pki.Token) error {
	if !ca.Knows(token.CAPin) {
		return errOtherCluster(dir, ca)
	}
	return nil
}

func errOtherCluster(dir string, ca *pki.CA) error {
	return fmt.Errorf("data directory %s belongs to cluster %s, and the token to another one: use an empty directory to join that",
		dir, ca.ClusterID())
}

// Opened records that the Raft log exists.
func (h *Home) Opened() error {
	if h.record.Opened {
		return nil
	}
	h.record.Opened = true
	return h.save()
}

// Entered records that the server is a member at address.
func (h *Home) Entered(address string) error {
	h.record.Entered, h.record.Address, h.record.Via = true, address, nil
	return h.save()
}
