package join

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"

	"k8s.io/apimachinery/pkg/util/uuid"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/rpc"
	"github.com/shepherd-project/shepherd/cluster/pki"
	"github.com/shepherd-project/shepherd/fsm"
)

// The operator's requests in a replacement of the CA. carecord.go has the design.
const (
	// PathRotateCA responds to an administrator's CARequest with a CAStatus.
	PathRotateCA = wire.PathPrefix + "rotate-ca"

	pathCARecord = wire.PathPrefix + "gate/ca-record"
)

// maxListed limits each list of a CAStatus.
const maxListed = 200

// CARequest asks how far the replacement is. It may arrive twice.
type CARequest struct {
	// Leave is the stage to leave, if it is the current one and waits for nobody. After CADone, that begins a replacement.
	Leave string `json:"leave,omitempty"`
	// Without names the nodes that are not waited for. A server is waited for while it is a member.
	Without []string `json:"without,omitempty"`
	// Now does not wait until the pods have read their new tokens.
	Now bool `json:"now,omitempty"`
}

// CAStatus describes the stage in which a request has found the cluster.
type CAStatus struct {
	Phase CAPhase `json:"phase"`
	Stage string  `json:"stage"`
	// Bundle is the CA file for kubeconfigs. With Bridge they must name the server pki.ServerName.
	Bundle string `json:"bundle"`
	Bridge bool   `json:"bridge,omitempty"`
	// Renewed says that the caller's certificate is from the key that issues.
	Renewed bool          `json:"renewed"`
	Servers []wire.Server `json:"servers"`
	// Waiting are the first of the members that have not confirmed the stage.
	Waiting []Awaited `json:"waiting,omitempty"`
	// Outdated are the members whose release cannot replace its CA. Unknown are the names in Without that no machine has had.
	Outdated []string `json:"outdated,omitempty"`
	Unknown  []string `json:"unknown,omitempty"`
	// BridgedPods are the first of the pods that need the bridge, as NAMESPACE/NAME.
	BridgedPods []string `json:"bridgedPods,omitempty"`
}

// Check fails if the replacement cannot go on as it was requested.
func (s CAStatus) Check() error {
	switch {
	case len(s.Unknown) > 0:
		return fmt.Errorf("the cluster has no machine %s: see `sheepctl get nodes` and `sheepctl cluster members`", some(s.Unknown))
	case len(s.Outdated) > 0:
		return outdatedError(s.Outdated)
	}
	return nil
}

// Awaited is a member that has not confirmed a stage.
type Awaited struct {
	Role   pki.Role `json:"role"`
	Name   string   `json:"name"`
	Reason string   `json:"reason"`
	// Stuck says that it does not respond, or cannot follow.
	Stuck bool `json:"stuck,omitempty"`
}

// caChange asks the leader to replace the record, if that has still the revision.
type caChange struct {
	Revision uint64   `json:"revision"`
	Record   CARecord `json:"record"`
}

// currentCARecord makes a linearizable read.
func (g *Gate) currentCARecord(ctx context.Context) (*fsm.View, CARecord, error) {
	if err := g.cfg.Cluster.ReadIndex(ctx); err != nil {
		return nil, CARecord{}, fmt.Errorf("the cluster is unavailable: %w", err)
	}
	view := g.cfg.Store.View()
	record, err := ReadCARecord(view)
	return view, record, err
}

// rotateCA serves PathRotateCA, on any server.
func (g *Gate) rotateCA(r *http.Request, req CARequest) (*CAStatus, error) {
	view, record, err := g.currentCARecord(r.Context())
	if err != nil {
		return nil, err
	}
	ca := g.cfg.CA.Snapshot()
	if record.Trust != "" {
		if ca, err = pki.DecodeCA([]byte(record.Trust)); err != nil {
			return nil, err
		}
		ca = ca.WithKeysOf(g.cfg.CA)
	}
	caller := r.TLS.PeerCertificates[0]
	e, err := g.gatherEvidence(r.Context(), view, record, req)
	if err != nil {
		return nil, err
	}
	status := e.CAStatus
	status.Phase, status.Stage = record.Phase, record.Stage()
	status.Bundle, status.Bridge, status.Renewed = string(ca.BundlePEM()), ca.HasBridge(), ca.Signed(caller)
	if req.Leave != record.Stage() || len(status.Waiting) > 0 {
		return &status, nil
	}

	var next CARecord
	switch {
	case len(status.Outdated) > 0:
		return nil, rpc.Errorf(http.StatusForbidden, "%v", outdatedError(status.Outdated))
	case !status.Renewed: // the next phase would lock the caller out
		return nil, rpc.Errorf(http.StatusConflict, "your certificate is from the old CA; renew it first")
	case record.Phase == CADone:
		admins := append(e.adminKeys, pki.AdminCredentialOf(caller).Key)
		next, err = beginCA(record, ca, e.certificates, admins, g.cfg.Cluster.Now())
	default:
		next, err = record.next(g.cfg.Cluster.Now(), len(status.BridgedPods) > 0)
	}
	if err != nil {
		return nil, err
	}
	return &status, g.ask(r.Context(), pathCARecord, caChange{record.revision, next})
}

// storeCARecord is the leader's half. A request for another revision is a second copy, or has lost a race.
func (g *Gate) storeCARecord(ctx context.Context, body []byte) *wire.Response {
	var req caChange
	if err := json.Unmarshal(body, &req); err != nil || req.Record.Trust == "" {
		return wire.Refusal(http.StatusBadRequest, "malformed state of the CA")
	}
	data, err := json.Marshal(req.Record)
	if err != nil {
		return g.failure(err)
	}
	return g.decide(ctx, func(view *fsm.View) (c change, _ error) {
		switch o := view.Get(CAKey); {
		case o == nil && req.Revision == 0:
			c.pre = []fsm.Precondition{{Key: CAKey, Absent: true}}
			c.ops = []fsm.Op{{Verb: fsm.Create, Key: CAKey, UID: string(uuid.NewUUID()), Data: data}}
		case o != nil && o.Modified == req.Revision:
			c.pre = []fsm.Precondition{{Key: CAKey, UID: o.UID, Revision: o.Modified}}
			c.ops = []fsm.Op{{Verb: fsm.Update, Key: CAKey, UID: o.UID, Data: data}}
		}
		return c, nil
	})
}

// EndBridge ends the CA's bridge if the replacement is complete, and no container needs the bridge any more.
func (g *Gate) EndBridge(ctx context.Context) error {
	view, record, err := g.currentCARecord(ctx)
	if err != nil || record.Phase != CADone || record.Bridged.IsZero() {
		return err
	}
	if pods, err := g.bridgedPods(view, record, 1); err != nil || len(pods) > 0 {
		return err
	}
	next, err := record.next(g.cfg.Cluster.Now(), false)
	if err != nil {
		return err
	}
	return g.ask(ctx, pathCARecord, caChange{record.revision, next})
}

// checkJoinsOpen lets a new machine wait while the CA is replaced.
func checkJoinsOpen(record CARecord) error {
	if record.Phase == CADone {
		return nil
	}
	return rpc.Errorf(http.StatusServiceUnavailable,
		"no machine can join while the cluster's CA is replaced: complete that with `sheepctl cluster rotate-ca`")
}

// checkAdminKey refuses a certificate of the new CA to an administrator who has only the old one's signature.
func checkAdminKey(view *fsm.View, caller pki.AdminCredential) error {
	record, err := ReadCARecord(view)
	if err != nil || slices.Contains(record.Admins, caller.Key) {
		return err
	}
	return rpc.Errorf(http.StatusForbidden, "the cluster's CA is being replaced, and this kubeconfig has not begun that: "+
		"copy %s from a server, and run the command with it", KubeconfigFile)
}
