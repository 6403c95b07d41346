package join

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/consensus"
	"github.com/shepherd-project/shepherd/cluster/internal/routes"
	"github.com/shepherd-project/shepherd/cluster/pki"
	"github.com/shepherd-project/shepherd/cluster/seal"
	"github.com/shepherd-project/shepherd/cluster/storage"
	"github.com/shepherd-project/shepherd/fsm"
)

// pathSupersession is where a server asks whether the cluster went on without it.
const pathSupersession = wire.PathPrefix + "standing"

// supersessionTimeout bounds that question: a server that does not answer must not delay a
// start for long.
const supersessionTimeout = time.Second

// supersession is the response at pathSupersession.
type supersession struct {
	Superseded bool   `json:"superseded"`
	Epoch      uint64 `json:"epoch"`
	// Cluster are the servers of the cluster that the answer comes from.
	Cluster []wire.Server `json:"cluster"`
}

// SupersededError is why a server must set its log aside: the cluster was
// recovered or restored without it.
type SupersededError struct {
	Epoch uint64
	// Via are the addresses at which it can join the cluster again.
	Via []string
}

func (e *SupersededError) Error() string {
	return fmt.Sprintf("the cluster was recovered or restored without this server (restore epoch %d): its Raft log is superseded", e.Epoch)
}

// supersession answers pathSupersession. This server's own state is enough for that: servers
// are marked as left behind only while it is stopped, and the marks stay for good.
func (g *Gate) supersession(r *http.Request) (supersession, error) {
	id := routes.Caller(r)
	v := g.cfg.Store.View()
	return supersession{Superseded: consensus.Superseded(v, id), Epoch: v.Epoch(), Cluster: g.cfg.Cluster.Servers()}, nil
}

// CheckSuperseded asks the other servers once whether the cluster went on without this
// one. If so, it returns a *SupersededError. It returns nil if not, and also if nobody
// answers. If this server's own cluster has left the other one behind, too, there are
// two clusters, and it returns an error that says so. dial opens the connections; nil
// means net.Dialer's.
func CheckSuperseded(ctx context.Context, dial Dial, verifier *pki.Verifier, source *pki.Source, view *fsm.View, others []wire.Server) error {
	ctx, cancel := context.WithTimeout(ctx, supersessionTimeout)
	defer cancel()
	answers := make(chan error, len(others))
	for _, s := range others {
		go func() {
			var a supersession
			err := AskOnce(ctx, dial, verifier.PeerConfig(source, http1), http.MethodPost, s.Address, pathSupersession, &a)
			switch {
			case err != nil || !a.Superseded || a.Epoch <= view.Epoch():
				answers <- nil
			case consensus.Superseded(view, s.ID):
				answers <- fmt.Errorf("%s at %s was recovered in restore epoch %d, and so was this server: split brain, two clusters "+
					"have the same ID. Decide which one stays, and move the data directory of the other away", s.Name, s.Address, a.Epoch)
			default:
				e := &SupersededError{Epoch: a.Epoch, Via: []string{s.Address}}
				for _, m := range a.Cluster {
					if !slices.Contains(e.Via, m.Address) {
						e.Via = append(e.Via, m.Address)
					}
				}
				answers <- e
			}
		}()
	}
	var err error
	for range others {
		a := <-answers
		var best, one *SupersededError
		if errors.As(a, &one) && (!errors.As(err, &best) || one.Epoch > best.Epoch) || err == nil {
			err = a
		}
	}
	return err
}

// LeaveBehind notes the IDs of servers that were left behind. This server must not
// speak to them while it starts, when its state cannot tell yet who they are.
func (h *Home) LeaveBehind(ids []string) error {
	for _, id := range ids {
		if !slices.Contains(h.record.LeftBehind, id) {
			h.record.LeftBehind = append(h.record.LeftBehind, id)
		}
	}
	return h.save()
}

// LeftBehind reports whether a recovery on this machine was going to leave the server
// behind.
func (h *Home) LeftBehind(id string) bool { return slices.Contains(h.record.LeftBehind, id) }

// Via are the addresses at which a server that has set its log aside joins again.
func (h *Home) Via() []string { return h.record.Via }

// SetAside gives this directory's server a new ID with the same name, and moves its
// log, snapshots and data keys to another place, which it returns. The server then
// joins the cluster as a new one, at the addresses in via, and needs no token. If the
// process ends before all is moved, the next OpenHome does the rest.
func (h *Home) SetAside(via []string) (kept string, err error) {
	old := h.record
	h.record.ID = consensus.NewServerID(old.Name)
	h.record.Bootstrap, h.record.Opened, h.record.Entered = false, false, false
	h.record.Via, h.record.Aside, h.record.LeftBehind = via, old.ID, nil
	if err := h.save(); err != nil {
		h.record = old
		return "", err
	}
	return h.asideDir(old.ID), h.finishAside()
}

func (h *Home) asideDir(id string) string { return filepath.Join(h.dir, storage.SupersededDir, id) }

// finishAside moves the files that SetAside has announced.
func (h *Home) finishAside() error {
	if h.record.Aside == "" {
		return nil
	}
	dir := h.asideDir(h.record.Aside)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return storage.Explain("create", dir, err)
	}
	// The data keys go with the log: it cannot be read without them. The restored
	// cluster has keys of its own, and gives them to this server only if it has none.
	for _, name := range []string{storage.LogFile, storage.JournalFile, storage.SnapshotDir, seal.FileName} {
		if err := os.Rename(filepath.Join(h.dir, name), filepath.Join(dir, name)); err != nil && !errors.Is(err, os.ErrNotExist) {
			return storage.Explain("set aside", filepath.Join(h.dir, name), err)
		}
	}
	// This certificate is for the old ID. The next start issues a new one.
	if err := remove(filepath.Join(h.pki(), "server.crt")); err != nil {
		return err
	}
	h.record.Aside = ""
	return h.save()
}
