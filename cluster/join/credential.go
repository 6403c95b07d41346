package join

import (
	"context"
	"errors"
	"fmt"
	"net/http"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/internal/routes"
	"github.com/shepherd-project/shepherd/cluster/pki"
)

// PathCredential is where an agent asks whether its key still holds its node's name.
const PathCredential = wire.PathPrefix + "credential"

// credentialState is the response on PathCredential. If neither is set, the key is valid.
type credentialState struct {
	Revoked   bool `json:"revoked,omitempty"`
	NameTaken bool `json:"nameTaken,omitempty"`
}

// checkCredential serves PathCredential by a linearizable read.
func (g *Gate) checkCredential(r *http.Request) (credentialState, error) {
	if err := g.cfg.Cluster.ReadIndex(r.Context()); err != nil {
		return credentialState{}, fmt.Errorf("the cluster is unavailable: %w", err)
	}
	err := CheckNodeKey(g.cfg.Store.View(), routes.Caller(r), pki.CertKeyHash(r.TLS.PeerCertificates[0]))
	state := credentialState{Revoked: errors.Is(err, ErrRevoked), NameTaken: errors.Is(err, ErrNodeName)}
	if state.Revoked || state.NameTaken {
		return state, nil
	}
	return state, err
}

// CheckKey asks the cluster about the agent's key, and returns ErrRevoked or ErrNodeName as
// CheckNodeKey does. A 401 alone proves neither: its server may lag, or have a wrong clock.
// Any other error means that the cluster has not said.
func (h *AgentHome) CheckKey(ctx context.Context, j *Client) error {
	var state credentialState
	switch err := j.ask(ctx, pki.NewVerifier(h.CA, nil).ClientConfig(h.Source), PathCredential, "", struct{}{}, &state); {
	case err != nil:
		return fmt.Errorf("check the credentials of node %q: %w", h.Node(), err)
	case state.Revoked:
		return fmt.Errorf("%w when the Node %q was deleted", ErrRevoked, h.Node())
	case state.NameTaken:
		return fmt.Errorf("%w: %q is reserved for another key", ErrNodeName, h.Node())
	}
	return nil
}
