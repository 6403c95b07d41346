package join

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/shepherd-project/shepherd/api/base/datadir"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/consensus"
	"github.com/shepherd-project/shepherd/cluster/internal/routes"
	"github.com/shepherd-project/shepherd/cluster/pki"
)

// The leader refuses to move a member that still responds at its address, because the one that asks is a clone. That
// server remembers the verdict, or it would get the seat at the other one's next reboot. The verdict may have hit the
// original, so nothing is erased. Each refused start tells the cluster, which makes a finding of it.

const (
	// CloneFile in a data directory holds a cloneRecord.
	CloneFile = "cloned"
	// CloneRemedy is the advice about a server with that file.
	CloneRemedy = "to make the clone a separate server, empty its data directory, and join it under another name. If it is the machine " +
		"to keep, turn the other one off, remove the file `" + CloneFile + "` from its data directory, and start it"

	// pathClone is where a clone announces itself.
	pathClone = wire.PathPrefix + "clone"
	// statusCopied is the gate's response for consensus.ErrCopied.
	statusCopied = http.StatusLocked
	// announceTimeout limits the announcement to one server.
	announceTimeout = 2 * time.Second
	// cloneTTL is how long a server reports a clone after its last announcement.
	cloneTTL = 5 * time.Minute
)

// copiedError is consensus.ErrCopied in the leader's words, which name the other machine.
type copiedError string

func (e copiedError) Error() string { return string(e) }
func (copiedError) Unwrap() error   { return consensus.ErrCopied }

type cloneRecord struct {
	// ID is the Raft ID to which the verdict applies.
	ID string `json:"id"`
	// Servers are the members' addresses, that of the same ID first.
	Servers []string `json:"servers"`
}

// RememberClone records that another machine runs as this server.
func (h *Home) RememberClone(members []wire.Server) error {
	id := h.ID()
	record := cloneRecord{ID: id}
	for _, m := range members {
		if m.ID == id {
			record.Servers = append([]string{m.Address}, record.Servers...)
		} else {
			record.Servers = append(record.Servers, m.Address)
		}
	}
	text, err := json.Marshal(record)
	if err != nil {
		return err
	}
	return pki.WriteFile(filepath.Join(h.dir, CloneFile), append(text, '\n'))
}

// RefuseClone returns consensus.ErrCopied if the directory has that verdict, and then tells a member. address is
// this machine's.
func (h *Home) RefuseClone(ctx context.Context, dial Dial, address string) error {
	id := h.ID()
	path := filepath.Join(h.dir, CloneFile)
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	record := cloneRecord{ID: id} // an unreadable file is a verdict too
	if err == nil {
		err = json.Unmarshal(text, &record)
	}
	if record.ID != id {
		return nil // the directory has another server by now
	}
	verdict := fmt.Errorf("%w, as %s says: %s", consensus.ErrCopied, datadir.Display(path), CloneRemedy)
	config := pki.NewVerifier(h.CA, nil).PeerConfig(h.Server, http1)
	for _, server := range record.Servers {
		if server == address {
			continue
		}
		asking, cancel := context.WithTimeout(ctx, announceTimeout)
		err = AskOnce(asking, dial, config, http.MethodPost, server, pathClone+"?address="+url.QueryEscape(address), new(struct{}))
		cancel()
		if err == nil {
			return verdict
		}
	}
	return fmt.Errorf("%w (no server could be told: %v)", verdict, err)
}

// Clone is a server that has announced itself as one.
type Clone struct {
	Name, Address string
	heard         time.Time
}

// noteClone serves pathClone.
func (g *Gate) noteClone(r *http.Request) (struct{}, error) {
	id := routes.Caller(r)
	g.clone.Store(&Clone{Name: consensus.ServerName(id), Address: fmt.Sprintf("%.100s", r.URL.Query().Get("address")), heard: time.Now()})
	return struct{}{}, nil
}

// RecentClone returns the clone that has last tried to start, or nil.
func (g *Gate) RecentClone() *Clone {
	c := g.clone.Load()
	if c == nil || time.Since(c.heard) > cloneTTL {
		return nil
	}
	if slices.ContainsFunc(g.cfg.Cluster.Servers(), func(m wire.Server) bool { return m.Address == c.Address }) {
		return nil // it has become a member, by either remedy
	}
	return c
}
