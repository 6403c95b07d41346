package repair

import (
	"bufio"
	"context"
	"crypto/tls"
	"encoding/gob"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"time"

	"github.com/hashicorp/raft"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/rpc"
	"github.com/shepherd-project/shepherd/cluster/join"
	"github.com/shepherd-project/shepherd/cluster/pki"
)

const (
	connectTimeout = 3 * time.Second
	// idleTimeout ends a transfer that makes no progress. A peer verifies a whole snapshot before it sends it.
	idleTimeout = time.Minute
	// quorumTimeout bounds the read that shows a quorum.
	quorumTimeout = 5 * time.Second
)

// peer is a client of another server's Source, and its storage.Copy.
type peer struct {
	ctx           context.Context
	address       string
	server, admin *http.Transport // by the certificate that they show
}

func newPeer(ctx context.Context, home *join.Home, dial join.Dial, address string) *peer {
	if dial == nil {
		dial = new(net.Dialer).DialContext
	}
	verifier := pki.NewVerifier(home.CA, nil) // without its log this server does not know the cluster's time
	transport := func(source *pki.Source) *http.Transport {
		config := verifier.ClientConfig(source)
		config.NextProtos = []string{"http/1.1"}
		config.VerifyConnection = func(cs tls.ConnectionState) error {
			id, err := verifier.Verify(cs.PeerCertificates, pki.RoleServer)
			if err == nil && home.LeftBehind(id.Name) {
				err = fmt.Errorf("server %s was left behind by a recovery", id.Name)
			}
			return err
		}
		return &http.Transport{TLSClientConfig: config, TLSHandshakeTimeout: connectTimeout, DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
			ctx, cancel := context.WithTimeout(ctx, connectTimeout)
			defer cancel()
			conn, err := dial(ctx, network, address)
			if err != nil {
				return nil, err
			}
			return idleConn{conn}, nil
		}}
	}
	admin, err := home.CA.EphemeralAdmin(home.Server.Leaf())
	if err != nil { // the CA's key is damaged; the server's certificate is enough to repair that
		admin = home.Admin
	}
	return &peer{ctx: ctx, address: address, server: transport(home.Server), admin: transport(admin)}
}

// idleConn fails a read that gets nothing within idleTimeout.
type idleConn struct{ net.Conn }

func (c idleConn) Read(p []byte) (int, error) {
	if err := c.SetReadDeadline(time.Now().Add(idleTimeout)); err != nil {
		return 0, err
	}
	return c.Conn.Read(p)
}

func (p *peer) close() {
	p.server.CloseIdleConnections()
	p.admin.CloseIdleConnections()
}

// get returns the response of a stream, with a status of 2xx.
func (p *peer) get(path string) (*http.Response, error) {
	req, err := http.NewRequestWithContext(p.ctx, http.MethodGet, "https://"+p.address+path, http.NoBody)
	if err != nil {
		return nil, err
	}
	res, err := p.server.RoundTrip(req)
	if err != nil || res.StatusCode/100 == 2 {
		return res, err
	}
	defer res.Body.Close() // read-only
	return nil, rpc.ErrorOf(res)
}

func (p *peer) getJSON(as *http.Transport, path string, into any) error {
	ctx, cancel := context.WithTimeout(p.ctx, quorumTimeout)
	defer cancel()
	return rpc.CallInto(ctx, as.RoundTrip, rpc.Request{URL: "https://" + p.address + path, Limit: wire.MaxMessage}, into)
}

func (p *peer) offer() (*offer, error) {
	o := new(offer)
	return o, p.getJSON(p.server, pathOffer, o)
}

// members and hasQuorum use routes that every release has.
func (p *peer) members() (ids []string, err error) {
	var list wire.ServerList
	err = p.getJSON(p.admin, wire.PathServers, &list)
	for _, s := range list.Servers {
		ids = append(ids, s.ID)
	}
	return ids, err
}

// hasQuorum makes a linearizable read.
func (p *peer) hasQuorum() error {
	if err := p.getJSON(p.admin, "/api/v1/namespaces?limit=1", &struct{}{}); err != nil {
		return fmt.Errorf("it has no quorum without this server: %w", err)
	}
	return nil
}

// Entries is that of storage.Copy.
func (p *peer) Entries(first, last uint64, yield func(*raft.Log) error) error {
	res, err := p.get(fmt.Sprintf("%s?first=%d&last=%d", pathEntries, first, last))
	if err != nil {
		return err
	}
	defer res.Body.Close() // read-only
	for in := gob.NewDecoder(res.Body); ; {
		e := new(raft.Log)
		if err := in.Decode(e); err != nil {
			return fmt.Errorf("read its entries: %w", err)
		}
		if e.Index == 0 {
			return nil
		}
		if err := yield(e); err != nil {
			return err
		}
	}
}

// Snapshot is that of storage.Copy.
func (p *peer) Snapshot(after uint64) (*raft.SnapshotMeta, io.ReadCloser, error) {
	res, err := p.get(fmt.Sprintf("%s?after=%d", pathSnapshot, after))
	if err != nil {
		return nil, nil, err
	}
	if res.StatusCode == http.StatusNoContent {
		return nil, nil, res.Body.Close()
	}
	in, meta := bufio.NewReader(res.Body), new(raft.SnapshotMeta)
	line, err := in.ReadBytes('\n')
	if err == nil {
		err = json.Unmarshal(line, meta)
	}
	if err != nil {
		return nil, nil, errors.Join(fmt.Errorf("read its snapshot: %w", err), res.Body.Close())
	}
	return meta, struct {
		io.Reader
		io.Closer
	}{in, res.Body}, nil
}
