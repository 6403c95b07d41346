package join

import (
	"errors"
	"fmt"
	"net/http"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/rpc"
	"github.com/shepherd-project/shepherd/cluster/internal/routes"
	"github.com/shepherd-project/shepherd/cluster/pki"
)

// Register adds the gate's routes.
func (g *Gate) Register(mux routes.Mux) {
	mux = mux.Wrapped(g.logRefusals)
	mux.Handle("POST "+wire.PathJoin, rpc.JSON(maxJoinBody, g.join))
	mux.Handle("POST "+wire.PathRenew, rpc.JSON(maxJoinBody, g.renew))
	mux.Handle("POST "+PathCredential, rpc.NoBody(g.checkCredential))
	mux.Handle("POST "+pathMembers, rpc.JSON(maxJoinBody, g.member))
	mux.Handle("POST "+wire.PathRemove, administer(g.remove))
	mux.Handle("POST "+wire.PathPromote, administer(g.promote))
	mux.Handle("POST "+wire.PathRotateToken, rpc.JSON(maxJoinBody, g.rotateToken))
	mux.Handle("POST "+PathAdminCertificate, rpc.JSON(maxJoinBody, g.issueAdmin))
	mux.Handle("POST "+PathRotateAdmin, rpc.NoBody(g.rotateAdmin))
	mux.Handle("POST "+PathReassignNode, rpc.JSON(maxJoinBody, g.reassignNode))
	mux.Handle("POST "+pathSupersession, rpc.NoBody(g.supersession))
	mux.Handle("POST "+pathClone, rpc.NoBody(g.noteClone))
	if g.cfg.OwnCA != nil {
		mux.Handle("POST "+PathRotateCA, rpc.JSON(maxJoinBody, g.rotateCA))
		mux.Handle("POST "+pathServerCA, rpc.NoBody(g.ownCA))
		mux.Handle("POST "+pathNodeCA, rpc.JSON(maxJoinBody, g.followNode))
	}
}

func (g *Gate) logRefusals(next rpc.Handler) rpc.Handler {
	return func(w http.ResponseWriter, r *http.Request) error {
		err := next(w, r)
		if err == nil {
			return nil
		}
		if errors.Is(err, rpc.ErrUnreadable) { // a rotation of the CA gives up after a 400, and the body may only have been late
			err = rpc.Errorf(http.StatusRequestEntityTooLarge, "%w", err)
		}
		if n := g.complaints.Due(); n > 0 {
			g.logger.Warn("refused", "path", r.URL.Path, "remote", r.RemoteAddr, "status", rpc.StatusOf(err), "reason", err, "refused", n)
		}
		return err
	}
}

// Guards admit the callers that a join token or a certificate identifies. They know no users.
func (g *Gate) Guards() routes.Guards {
	admin := only(g.verifier, pki.RoleAdmin)
	return routes.Guards{
		routes.JoinToken: g.checkBearer,
		routes.Server:    only(g.verifier, pki.RoleServer),
		// The dates do not count: the handshake has proved the key, and the handlers check that the machine is still a member.
		routes.NodeKey:                only(g.undated, pki.RoleAgent),
		routes.AdminCertificate:       admin,
		routes.AdminCertificateOrRBAC: admin,
		routes.Administrator:          admin,
	}
}

// checkBearer refuses callers without a good token.
func (g *Gate) checkBearer(r *http.Request) (string, error) {
	token, err := bearer(r)
	if err != nil {
		return "", err
	}
	g.noteEmpty(r, token)
	if err := g.cfg.Cluster.ReadIndex(r.Context()); err != nil {
		return "", fmt.Errorf("the cluster is unavailable: %w", err)
	}
	if err := CheckToken(g.cfg.Store.View(), token, g.cfg.Cluster.Now()); err != nil {
		return "", rpc.Errorf(http.StatusUnauthorized, "%w", err)
	}
	return "", nil
}

// only refuses callers without a certificate of the role.
func only(verifier *pki.Verifier, role pki.Role) routes.Guard {
	return func(r *http.Request) (string, error) {
		if r.TLS == nil {
			return "", rpc.Errorf(http.StatusUnauthorized, "%w", pki.ErrNoCertificate)
		}
		id, err := verifier.Verify(r.TLS.PeerCertificates, role)
		switch {
		case errors.Is(err, pki.ErrWrongRole):
			return "", rpc.Errorf(http.StatusForbidden, "%w", err)
		case err != nil:
			return "", rpc.Errorf(http.StatusUnauthorized, "%w", err)
		}
		return id.Name, nil
	}
}
