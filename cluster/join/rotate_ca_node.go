package join

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shepherd-project/shepherd/api/base/backoff"
	"github.com/shepherd-project/shepherd/api/base/lasterror"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/rpc"
	"github.com/shepherd-project/shepherd/cluster/internal/routes"
	"github.com/shepherd-project/shepherd/cluster/pki"
	"github.com/shepherd-project/shepherd/fsm"
)

// A node's part in a replacement of the CA:
//
//	agent                                      server
//	                      <------------------  ends the watch of the server list
//	any request           ------------------>
//	                      <------------------  HeaderCAStage
//	POST pathNodeCA       ------------------>  completes a read index
//	                      <------------------  the CARecord's public part
//	stores the CA, and renews its certificate if that is due
//	POST pathNodeCA with the stage  -------->  records it beside the node's key

const (
	// HeaderCAStage has the stage that a server has followed. It is absent before the first replacement.
	HeaderCAStage = "Shepherd-Ca-Stage"

	pathNodeCA      = wire.PathPrefix + "node-ca"
	pathNodeCAStore = wire.PathPrefix + "gate/node-ca"

	// tokenSettleTime is how long a new token needs to reach a pod's client. The agent refreshes the file once a minute,
	// and Kubernetes advises programs to read it every 5 minutes.
	tokenSettleTime = time.Minute + 5*time.Minute + 10*time.Second
	// followTimeout limits one attempt to follow, and followPause precedes the repetition of one that has failed.
	followTimeout, followPause = 20 * time.Second, time.Second
)

// followPace separates two attempts. It grows while they find no new stage, as when a server that lags announces an old one.
var followPace = backoff.Exponential{Base: 50 * time.Millisecond, Limit: followPause}

// nodeCA is what a node confirms.
type nodeCA struct {
	Stage string `json:"stage"`
	// Settled says that its pods' clients have had the time to read their new tokens.
	Settled bool `json:"settled,omitempty"`
}

// nodeCAStep is the response on pathNodeCA.
type nodeCAStep struct {
	Phase CAPhase `json:"phase"`
	Stage string  `json:"stage"`
	Trust string  `json:"trust"`
}

// nodeConfirmation is a nodeCA on its way to the leader.
type nodeConfirmation struct {
	nodeClaim
	CA nodeCA `json:"ca"`
}

// followNode serves pathNodeCA.
func (g *Gate) followNode(r *http.Request, confirmed nodeCA) (*nodeCAStep, error) {
	node := routes.Caller(r)
	view, record, err := g.currentCARecord(r.Context())
	if err != nil {
		return nil, err
	}
	claim := nodeClaim{Node: node, KeyHash: pki.CertKeyHash(r.TLS.PeerCertificates[0])}
	if err := CheckNodeKey(view, claim.Node, claim.KeyHash); err != nil {
		return nil, rpc.Errorf(http.StatusForbidden, "%v", err)
	}
	if record.Phase == CADone && IsLeftOut(view, node) { // it has joined again, or its certificate would be refused
		confirmed = nodeCA{Stage: record.Stage()}
	}
	if confirmed.Stage == record.Stage() {
		err = g.ask(r.Context(), pathNodeCAStore, nodeConfirmation{claim, confirmed})
	}
	return &nodeCAStep{Phase: record.Phase, Stage: record.Stage(), Trust: record.Trust}, err
}

// storeNodeCA is the leader's half. It drops a late copy for an earlier stage.
func (g *Gate) storeNodeCA(ctx context.Context, body []byte) *wire.Response {
	var c nodeConfirmation
	if err := json.Unmarshal(body, &c); err != nil {
		return wire.Refusal(http.StatusBadRequest, "malformed confirmation of a node")
	}
	return g.decide(ctx, func(view *fsm.View) (change, error) {
		record, errRecord := ReadCARecord(view)
		o, holder, errHolder := readHolder(view, c.Node)
		if err := errors.Join(errRecord, errHolder); err != nil {
			return change{}, err
		}
		if record.Stage() != c.CA.Stage || holder.KeyHash != c.KeyHash || holder.CA == c.CA {
			return change{}, nil
		}
		holder.CA = c.CA
		return writeHolder(c.Node, o, holder)
	})
}

// IsLeftOut reports whether the servers refuse a node's certificate, because it has missed the last replacement of the CA.
func IsLeftOut(view *fsm.View, node string) bool {
	record, errRecord := ReadCARecord(view)
	o, holder, errHolder := readHolder(view, node)
	if errRecord != nil || errHolder != nil || o == nil || !record.RefusesOldKey() {
		return false
	}
	// The record of a restore has no beginning, and the restored state does not know who has followed.
	if record.Began.IsZero() || holder.Time.After(record.Began) {
		return false
	}
	hasConfirmed := func(phase CAPhase) bool { return holder.CA.Stage == CARecord{Phase: phase, Pin: record.Pin}.Stage() }
	return !slices.ContainsFunc([]CAPhase{CARenew, CARefuse, CADone}, hasConfirmed)
}

// CAFollower takes an agent's directory through replacements of the CA. It is safe for concurrent use.
type CAFollower struct {
	home      *AgentHome
	source    *pki.Source
	announced chan struct{}
	followed  atomic.Value // the stage, a string

	mu        sync.Mutex
	unsettled time.Time // when a pod may last have kept an old token; guarded by mu
}

// NewCAFollower is for one run of an agent, with the key that the directory has now.
func (h *AgentHome) NewCAFollower() *CAFollower {
	return &CAFollower{home: h, source: h.Source, announced: make(chan struct{}, 1), unsettled: time.Now()}
}

// NoteResponse looks for a stage that is new to this node.
func (f *CAFollower) NoteResponse(header http.Header) {
	if stage := header.Get(HeaderCAStage); stage == "" || f.followed.Load() == stage {
		return
	}
	select {
	case f.announced <- struct{}{}:
	default:
	}
}

// Issuer identifies the key that has signed the node's certificate. Once that is the new one, all servers sign tokens with it.
func (f *CAFollower) Issuer() string { return string(f.source.Leaf().AuthorityKeyId) }

// NoteTokenFailure begins the wait for the pods' clients again.
func (f *CAFollower) NoteTokenFailure() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.unsettled = time.Now()
}

func (f *CAFollower) untilSettled() time.Duration {
	f.mu.Lock()
	defer f.mu.Unlock()
	return tokenSettleTime - time.Since(f.unsettled)
}

// Run follows the announcements until ctx ends. servers returns those to ask, and j must have a logger.
func (f *CAFollower) Run(ctx context.Context, j Client, servers func() []string) {
	logger := j.Logger
	j.Logger, j.Timeout = nil, followTimeout/4 // its advice is for a join
	var again <-chan time.Time
	var logged lasterror.Text
	var pause time.Duration
	for {
		select {
		case <-f.announced:
		case <-again:
		case <-ctx.Done():
			return
		}
		j.Servers, again = servers(), nil
		before := f.followed.Load()
		wait, err := f.follow(ctx, &j)
		switch {
		case err == nil && before != f.followed.Load():
			logger.Info("this node follows the cluster's CA", "stage", f.followed.Load())
			pause = 0
		case err != nil && ctx.Err() == nil && logged.IsNew(err):
			logger.Warn("cannot follow the replacement of the cluster's CA; retrying", "error", err)
		}
		if err != nil && !errors.Is(err, ErrRefused) { // after a refusal, the next announcement is soon enough
			wait = followPause
		}
		if wait > 0 {
			again = time.After(wait)
		}
		pause = followPace.Next(pause)
		backoff.Sleep(ctx, pause)
	}
}

// follow confirms the current stage. It returns the time after which there is more to confirm, or zero.
func (f *CAFollower) follow(ctx context.Context, j *Client) (wait time.Duration, err error) {
	ctx, cancel := context.WithTimeout(ctx, followTimeout)
	defer cancel()
	verifier := pki.NewVerifier(f.home.CA, nil)
	var step nodeCAStep
	if err := j.ask(ctx, verifier.ClientConfig(f.source), pathNodeCA, "", nodeCA{}, &step); err != nil || step.Trust == "" {
		return 0, err
	}
	theirs, err := pki.DecodeCA([]byte(step.Trust))
	if err != nil {
		return 0, err
	}
	if err := f.home.changeCA(func(own *pki.CA) *pki.CA { return theirs.WithoutBridge().WithKeysOf(own) }); err != nil {
		return 0, err
	}
	allServersIssue := step.Phase != CATrust && step.Phase != CAIssue
	if allServersIssue && !theirs.Signed(f.source.Leaf()) {
		if err := j.Renew(ctx, verifier, f.source); err != nil {
			return 0, err
		}
		f.NoteTokenFailure() // all tokens are old now
		if !theirs.Signed(f.source.Leaf()) {
			return 0, errors.New("the new certificate is not from the new CA")
		}
	}
	confirmed := nodeCA{Stage: step.Stage}
	if step.Phase == CARenew {
		wait = max(f.untilSettled(), 0)
		confirmed.Settled = wait == 0
	}
	if step.Phase.AwaitsNodes() {
		if err := j.ask(ctx, verifier.ClientConfig(f.source), pathNodeCA, "", confirmed, &nodeCAStep{}); err != nil {
			return 0, err
		}
	}
	f.followed.Store(step.Stage)
	return wait, nil
}

// changeCA stores and uses another state of the directory's CA. It is safe for concurrent use.
func (h *AgentHome) changeCA(change func(own *pki.CA) *pki.CA) error {
	h.changingCA <- struct{}{}
	defer func() { <-h.changingCA }()
	next := change(h.CA)
	if err := h.CA.CheckContinuedBy(next); err != nil {
		return err
	}
	if err := pki.SaveCA(h.dir, next); err != nil {
		return err
	}
	return h.CA.Adopt(next)
}
