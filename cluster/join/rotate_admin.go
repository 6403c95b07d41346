package join

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"path/filepath"
	"time"

	"k8s.io/apimachinery/pkg/util/uuid"
	"k8s.io/client-go/util/keyutil"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/rpc"
	"github.com/shepherd-project/shepherd/cluster/pki"
	"github.com/shepherd-project/shepherd/fsm"
)

// Rotating the administrator credentials (see pki.AdminCredential):
//
//	1  POST PathAdminCertificate  with the old certificate: get one for a new key; nothing is stored
//	2  the caller saves both in its kubeconfig
//	3  POST PathRotateAdmin       with the new certificate: its key names the next generation
//	4  GET  PathRotateAdmin       at each server: wait until it has renewed its admin.kubeconfig
//
// The caller's kubeconfig works after each step, so it can stop anywhere and start again.
const (
	// PathAdminCertificate responds to a wire.RenewRequest with a wire.RenewResponse.
	PathAdminCertificate = wire.PathPrefix + "admin-certificate"
	// PathRotateAdmin revokes all administrator certificates except the caller's.
	PathRotateAdmin = wire.PathPrefix + "rotate-admin"

	pathGeneration = wire.PathPrefix + "gate/admin-generation"
)

// ErrAdminRevoked is the reason to refuse an administrator's certificate of another generation.
var ErrAdminRevoked = errors.New("this kubeconfig was revoked by `sheepctl cluster rotate-admin` or `rotate-ca`, or by restoring a backup: " +
	"copy " + KubeconfigFile + " from a server again")

// adminGenerationKey holds the current generation as text. It is absent before the first rotation.
var adminGenerationKey = fsm.Key{Resource: fsm.ReservationResource, Name: "admin/generation"}

// AdminGeneration returns the current generation of administrator credentials.
func AdminGeneration(view *fsm.View) string {
	if o := view.Get(adminGenerationKey); o != nil {
		return string(o.Data)
	}
	return ""
}

// checkRotation refuses a revoked caller.
func checkRotation(view *fsm.View, caller pki.AdminCredential) error {
	if !caller.ValidIn(AdminGeneration(view)) {
		return rpc.Errorf(http.StatusUnauthorized, "%v", ErrAdminRevoked)
	}
	return nil
}

// issueAdmin is step 1. It takes the generation from the view in which the caller is valid, or a
// request that races with a rotation could get a certificate that outlives it.
func (g *Gate) issueAdmin(r *http.Request, req wire.RenewRequest) (*wire.RenewResponse, error) {
	if err := g.cfg.Cluster.ReadIndex(r.Context()); err != nil {
		return nil, fmt.Errorf("the cluster is unavailable: %w", err)
	}
	view := g.cfg.Store.View()
	ca, caller := g.cfg.CA.Snapshot(), r.TLS.PeerCertificates[0]
	if err := checkRotation(view, pki.AdminCredentialOf(caller)); err != nil {
		return nil, err
	}
	if !ca.Signed(caller) {
		if err := checkAdminKey(view, pki.AdminCredentialOf(caller)); err != nil {
			return nil, err
		}
	}
	issue := pki.Request{Role: pki.RoleAdmin, Name: pki.AdminUser, Generation: AdminGeneration(view), TTL: g.cfg.CertificateTTL}
	cert, err := ca.IssueCSR([]byte(req.CSR), issue, g.cfg.Cluster.Now())
	if err != nil {
		return nil, rpc.Errorf(http.StatusBadRequest, "%v", err)
	}
	return &wire.RenewResponse{Certificate: string(cert)}, nil
}

// IssueAdmin is the caller's half of step 1. It draws a key, and has it certified by a request through post.
func IssueAdmin(ctx context.Context, post func(ctx context.Context, path string, in, out any) error) (certPEM, keyPEM []byte, _ error) {
	key, err := pki.NewKey()
	if err != nil {
		return nil, nil, err
	}
	csr, err := pki.NewCSR(key, nil)
	if err != nil {
		return nil, nil, err
	}
	var issued wire.RenewResponse
	if err := post(ctx, PathAdminCertificate, wire.RenewRequest{CSR: string(csr)}, &issued); err != nil {
		return nil, nil, err
	}
	keyPEM, err = keyutil.MarshalPrivateKeyToPEM(key) // as EC PRIVATE KEY, which all clients read
	return []byte(issued.Certificate), keyPEM, err
}

// rotateAdmin is step 3.
func (g *Gate) rotateAdmin(r *http.Request) (struct{}, error) {
	return struct{}{}, g.ask(r.Context(), pathGeneration, pki.AdminCredentialOf(r.TLS.PeerCertificates[0]))
}

// beginGeneration is the leader's half of step 3. Of two concurrent rotations, the first one
// revokes the caller of the second.
func (g *Gate) beginGeneration(ctx context.Context, body []byte) *wire.Response {
	var caller pki.AdminCredential
	if err := json.Unmarshal(body, &caller); err != nil || caller.Key == "" {
		return wire.Refusal(http.StatusBadRequest, "malformed rotation of administrator credentials")
	}
	return g.decide(ctx, func(view *fsm.View) (p change, _ error) {
		if err := checkRotation(view, caller); err != nil || AdminGeneration(view) == caller.Key {
			return p, err
		}
		op := fsm.Op{Verb: fsm.Create, Key: adminGenerationKey, UID: string(uuid.NewUUID()), Data: []byte(caller.Key)}
		if o := view.Get(adminGenerationKey); o != nil {
			op.Verb, op.UID = fsm.Update, o.UID
			p.pre = []fsm.Precondition{{Key: o.Key, UID: o.UID, Revision: o.Modified}}
		}
		p.ops = []fsm.Op{op}
		return p, nil
	})
}

// AdminGeneration returns the generation of this directory's administrator certificate.
func (h *Home) AdminGeneration() string {
	if leaf := h.Admin.Leaf(); leaf != nil {
		return pki.AdminCredentialOf(leaf).Generation
	}
	return ""
}

// ReplaceAdmin replaces the administrator's key, and certifies it for a generation. The old
// certificate goes first: after a crash, a missing one is issued, but one for another key is damage.
func (h *Home) ReplaceAdmin(generation string, ttl time.Duration, now time.Time) error {
	for _, name := range []string{"admin.crt", "admin.key"} {
		if err := remove(filepath.Join(h.pki(), name)); err != nil {
			return err
		}
	}
	next, err := pki.OpenSource(h.pki(), "admin")
	if err != nil {
		return err
	}
	if err := h.issue(next, pki.Request{Role: pki.RoleAdmin, Name: pki.AdminUser, Generation: generation, TTL: ttl}, now); err != nil {
		return err
	}
	h.Admin = next
	return nil
}
