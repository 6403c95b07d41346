package join

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"

	"github.com/shepherd-project/shepherd/api/base/datadir"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/rpc"
	"github.com/shepherd-project/shepherd/cluster/pki"
	"github.com/shepherd-project/shepherd/fsm"
)

// tokenRevocation asks the leader to forget the tokens of some roles, but only those
// that were made before or at the revision. So it does no harm if it arrives twice:
// newer tokens stay.
type tokenRevocation struct {
	Roles    []pki.Role `json:"roles"`
	Revision uint64     `json:"revision"`
}

// rotateToken handles an administrator's request, on any server. The other servers
// notice by themselves that their tokens are gone, and make new ones.
func (g *Gate) rotateToken(r *http.Request, req wire.RotateTokenRequest) (*wire.RotateTokenResponse, error) {
	roles := tokenRoles
	if req.Role != "" {
		roles = []pki.Role{pki.Role(req.Role)}
	}
	if !slices.Contains(tokenRoles, roles[0]) {
		return nil, rpc.Errorf(http.StatusBadRequest, "there are no tokens for the role %q: it must be agent or server, or left out for both",
			req.Role)
	}
	if err := g.cfg.Cluster.ReadIndex(r.Context()); err != nil {
		return nil, fmt.Errorf("no token was changed: %w", err)
	}
	if err := g.ask(r.Context(), pathRevoke, tokenRevocation{Roles: roles, Revision: g.cfg.Store.View().Revision()}); err != nil {
		return nil, err
	}
	if err := g.EnsureTokens(r.Context()); err != nil {
		return nil, fmt.Errorf("the old tokens are revoked, but server %s has no new ones yet: %w", g.cfg.Name, err)
	}
	res := wire.RotateTokenResponse{Server: g.cfg.Name}
	for _, role := range roles {
		res.Files = append(res.Files, TokenPath(datadir.Display(g.cfg.DataDir), role))
	}
	g.logger.Info("join tokens were revoked", "roles", roles)
	return &res, nil
}

// revokeTokens is the leader's half.
func (g *Gate) revokeTokens(ctx context.Context, body []byte) *wire.Response {
	var req tokenRevocation
	if err := json.Unmarshal(body, &req); err != nil {
		return wire.Refusal(http.StatusBadRequest, "malformed revocation of tokens")
	}
	return g.decide(ctx, func(view *fsm.View) (p change, _ error) {
		for o := range view.List(pki.TokenResource, "") {
			record, err := pki.DecodeTokenRecord(o.Data)
			if o.Created <= req.Revision && (err != nil || slices.Contains(req.Roles, record.Role)) {
				p.ops = append(p.ops, fsm.Op{Verb: fsm.Delete, Key: o.Key, UID: o.UID})
			}
		}
		return p, nil
	})
}
