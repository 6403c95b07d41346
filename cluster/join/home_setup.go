package join

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"path/filepath"
	"time"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/consensus"
	"github.com/shepherd-project/shepherd/cluster/pki"
	"github.com/shepherd-project/shepherd/cluster/seal"
)

// Begin makes this the directory of the first server of a new cluster.
func (h *Home) Begin(name, address string, now time.Time) error {
	ca, err := pki.NewCA(now)
	if err != nil {
		return err
	}
	return h.settle(ca, serverRecord{Name: name, ID: consensus.NewServerID(name), Address: address, Bootstrap: true, Entered: true}, seal.Begin(now), nil)
}

// Restore makes this empty directory that of the only server of a restored cluster. The
// former servers are left behind. write writes the log. If it fails, what it has
// written is removed. If the process ends before that, the next OpenHome removes it.
func (h *Home) Restore(ca *pki.CA, keys seal.Keys, self wire.Server, leftBehind []string, write func() error) (err error) {
	h.record = serverRecord{Version: 1, Restoring: true}
	defer func() {
		if err != nil {
			err = errors.Join(err, h.clear())
		}
	}()
	if err := h.save(); err != nil {
		return err
	}
	if err := write(); err != nil {
		return err
	}
	record := serverRecord{Name: self.Name, ID: self.ID, Address: self.Address, Opened: true, Entered: true, LeftBehind: leftBehind}
	return h.settle(ca, record, keys, nil)
}

// Join makes this the directory of a new server of an existing cluster. The server
// becomes a member by Client.Enter, when its port is open.
func (h *Home) Join(ctx context.Context, j *Client, token pki.Token, name, address, version string) error {
	if token.Role != pki.RoleServer {
		return fmt.Errorf("%w: a server joins with a server token, this one is for the role %q", pki.ErrTokenRole, token.Role)
	}
	server, err := h.openUnusedSource("server")
	if err != nil {
		return err
	}
	host, _, err := net.SplitHostPort(address)
	if err != nil {
		return fmt.Errorf("advertised address: %w", err)
	}
	csr, err := pki.NewCSR(server.Key(), []string{host})
	if err != nil {
		return err
	}
	id := consensus.NewServerID(name)
	res, ca, err := j.Join(ctx, token, wire.JoinRequest{Role: string(pki.RoleServer), Name: name, ID: id, Address: address, CSR: string(csr), Version: version})
	if err != nil {
		return err
	}
	var keys seal.Keys // an upgraded cluster may have none yet
	if res.DataKeys != "" {
		if keys, err = seal.Decode([]byte(res.DataKeys)); err != nil {
			return fmt.Errorf("join as server %q: the response: %w", name, err)
		}
	}
	return h.settle(ca, serverRecord{Name: name, ID: id, Address: address}, keys, []byte(res.Certificate))
}

// settle writes everything that belongs to a server's directory. The record comes last:
// without it the directory counts as empty. Files that are there already come from an
// attempt that was interrupted, perhaps with another cluster, and are replaced. Only
// sound keys stay: the server's new certificate is for its key.
func (h *Home) settle(ca *pki.CA, record serverRecord, keys seal.Keys, cert []byte) error {
	for _, path := range []string{filepath.Join(h.dir, seal.FileName), filepath.Join(h.pki(), "server.crt"), filepath.Join(h.pki(), "admin.crt")} {
		if err := remove(path); err != nil {
			return err
		}
	}
	if err := pki.SaveCA(h.pki(), ca); err != nil {
		return err
	}
	h.CA = ca
	for _, name := range []string{"server", "admin"} {
		if _, err := h.openUnusedSource(name); err != nil {
			return err
		}
	}
	if err := h.openSources(); err != nil {
		return err
	}
	if err := h.Keys.Add(keys); err != nil {
		return err
	}
	if cert != nil {
		if err := h.Server.Install(cert); err != nil {
			return err
		}
	}
	record.Version, record.ClusterID = 1, ca.ClusterID()
	h.record = record
	return h.save()
}

// openUnusedSource opens a key that an interrupted attempt may have left. A damaged one is replaced,
// because nothing depends on it yet.
func (h *Home) openUnusedSource(name string) (*pki.Source, error) {
	s, err := pki.OpenSource(h.pki(), name)
	if _, unreadable := errors.AsType[*fs.PathError](err); err == nil || unreadable {
		return s, err
	}
	base := filepath.Join(h.pki(), name)
	if err := errors.Join(remove(base+".crt"), remove(base+".key")); err != nil {
		return nil, err
	}
	return pki.OpenSource(h.pki(), name)
}
