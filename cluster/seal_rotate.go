package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/raft"
	"k8s.io/apimachinery/pkg/util/uuid"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/seal"
	"github.com/shepherd-project/shepherd/fsm"
)

// A rotation, on the leader:
//
//	a new key ── link ──> every member stores it and says so
//	                          │ all of them have
//	                          v
//	a command names the key's ID; whoever applied it seals with that key
//
// If something fails in between, there is a key that nobody seals with yet, and the next
// rotation uses it. So an entry never needs a key that a member lacks. The one exception
// is a server that joined during the rotation with the older keys: it asks the others.

// keepSealed makes the cluster record which key it seals with. In a cluster that an
// earlier version began, sealing starts then. It waits until all members can open what
// is sealed.
func (k *keychain) keepSealed() {
	k.n.whileLeading(k.ensureSealed, func(err error) {
		k.logger.Warn("encryption of new log entries is not enabled yet; retrying", "error", err)
	})
}

func (k *keychain) ensureSealed() error {
	n := k.n
	ctx, cancel := context.WithTimeout(n.ctx, n.timing.Propose)
	defer cancel()
	if id, err := k.recorded(n.store.View()); err != nil || id != 0 {
		return err
	}
	_, err := k.rotate(ctx, fsm.RequestID{}, false)
	return err
}

// errForgotten is returned for a request that is so old that nobody knows whether it
// was carried out before. This time it was not.
var errForgotten = errors.New("the request timed out and the data key may have been rotated; check before you retry")

// leadRotation is the leader's half of a request to rotate.
func (k *keychain) leadRotation(ctx context.Context, req *wire.Request) *wire.Response {
	if k == nil {
		return wire.Refusal(http.StatusNotImplemented, "this server keeps no data keys")
	}
	res, err := k.rotate(ctx, fsm.RequestID{Nonce: req.Nonce, Birth: req.Birth}, true)
	switch {
	case errors.Is(err, ErrNotLeader), errors.Is(err, ErrAmbiguous), errors.Is(err, ErrStopped):
		return &wire.Response{NotLeader: true} // the sender repeats it with the same ID, and then learns what happened
	case errors.Is(err, errForgotten):
		resp := wire.Refusal(http.StatusConflict, err.Error())
		resp.NewBirth = k.n.store.View().Revision()
		return resp
	case err != nil:
		return wire.Refusal(http.StatusConflict, err.Error())
	}
	body, err := json.Marshal(res)
	if err != nil {
		return wire.Refusal(http.StatusInternalServerError, err.Error())
	}
	return &wire.Response{Status: http.StatusOK, Header: map[string][]string{"Content-Type": {"application/json"}}, Body: body, Committed: true}
}

// rotate makes the cluster seal with another key: the newest one if it was never used,
// else a new one. Without fresh, the cluster's first key will do as well.
func (k *keychain) rotate(ctx context.Context, id fsm.RequestID, fresh bool) (wire.RotateKeyResponse, error) {
	n := k.n
	select {
	case k.turn <- struct{}{}:
		defer func() { <-k.turn }()
	case <-ctx.Done():
		return wire.RotateKeyResponse{}, fmt.Errorf("another rotation is in progress: %w", ctx.Err())
	}
	term, leading := n.Leadership()
	if !leading {
		return wire.RotateKeyResponse{}, ErrNotLeader
	}
	view := n.store.View()
	previous, err := k.recorded(view)
	if err != nil {
		return wire.RotateKeyResponse{}, err
	}
	if _, done := view.Outcome(id); done && !id.IsZero() {
		return wire.RotateKeyResponse{Key: previous}, nil
	}
	if _, err := k.current(); err != nil { // the command itself must be sealed
		return wire.RotateKeyResponse{}, err
	}
	inUse := previous
	if inUse == 0 && fresh {
		inUse = k.ring.Keys().Initial
	}
	key, err := k.next(inUse, n.clock.now())
	if err != nil {
		return wire.RotateKeyResponse{}, err
	}
	members := n.servers()
	if err := k.handOut(ctx, members); err != nil {
		return wire.RotateKeyResponse{}, fmt.Errorf("the data key was not rotated: %w", err)
	}
	if !slices.Equal(members, n.servers()) {
		return wire.RotateKeyResponse{}, errors.New("the data key was not rotated: membership changed meanwhile; try again")
	}
	if err := k.record(ctx, term, id, view, key.ID); err != nil {
		return wire.RotateKeyResponse{}, err
	}
	k.logger.Info("log entries and snapshots are now encrypted with a new data key", "key", key.ID, "previous", inUse)
	return wire.RotateKeyResponse{Key: key.ID, Previous: inUse}, nil
}

// next is the newest key if it is newer than the one in use, else a new one.
func (k *keychain) next(inUse uint32, now time.Time) (seal.Key, error) {
	keys := k.ring.Keys()
	newest, ok := keys.Newest()
	if ok && newest.ID != inUse {
		return newest, nil
	}
	if ok && !now.After(newest.Created) {
		now = newest.Created.Add(1) // Newest goes by the time of creation
	}
	key := seal.NewKey(now)
	with, err := keys.With(key)
	if err != nil {
		return seal.Key{}, err
	}
	return key, k.ring.Add(with)
}

// handOut gives all keys to all members. It returns once every one has stored them, or
// with an error that names those that have not.
func (k *keychain) handOut(ctx context.Context, members []raft.Server) error {
	n := k.n
	keys := k.ring.Keys()
	missing, err := n.everyOther(ctx, members, func(ctx context.Context, s raft.Server) error {
		return k.exchange(ctx, s, keys)
	})
	if err != nil {
		return err
	}
	if len(missing) > 0 {
		return fmt.Errorf("every server must have stored the new one first, and not all have: %s; start or upgrade them, or remove them from the cluster, and try again", strings.Join(missing, "; "))
	}
	return nil
}

// record commits which key the cluster seals with.
func (k *keychain) record(ctx context.Context, term uint64, id fsm.RequestID, view *fsm.View, key uint32) error {
	data, err := json.Marshal(sealingRecord{Version: 1, Key: key})
	if err != nil {
		return err
	}
	cmd := fsm.Command{ID: id, Term: term}
	if o := view.Get(sealingKey); o == nil {
		cmd.Pre = []fsm.Precondition{{Key: sealingKey, Absent: true}}
		cmd.Ops = []fsm.Op{{Verb: fsm.Create, Key: sealingKey, UID: string(uuid.NewUUID()), Data: data}}
	} else {
		cmd.Pre = []fsm.Precondition{{Key: sealingKey, UID: o.UID, Revision: o.Modified}}
		cmd.Ops = []fsm.Op{{Verb: fsm.Update, Key: sealingKey, UID: o.UID, Data: data}}
	}
	res, err := k.n.Propose(ctx, cmd)
	switch {
	case err != nil:
		return err
	case res.Code == fsm.StaleTerm:
		return ErrNotLeader
	case res.Code == fsm.Expired:
		return errForgotten
	case res.Code != fsm.OK:
		return fmt.Errorf("the data key was not rotated: %s %s", res.FailedKey, res.Detail)
	}
	return nil
}

// rotateKey takes an administrator's request at any server.
func (p *apiPaths) rotateKey(w http.ResponseWriter, r *http.Request) {
	if !p.isAdmin(r) {
		p.deny(w, "an administrator certificate is required")
		return
	}
	if !p.readJSON(w, r, &struct{}{}) {
		return
	}
	res, err := p.node.Forward(r.Context(), &wire.Request{Method: http.MethodPost, Path: wire.PathRotateKey})
	if err != nil {
		p.writeJSON(w, http.StatusServiceUnavailable, wire.Error{Message: fmt.Sprintf("rotate the data key: %v", err)})
		return
	}
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(res.Status)
	if _, err := w.Write(res.Body); err != nil {
		p.node.logger.Debug("answer", "error", err)
	}
}
