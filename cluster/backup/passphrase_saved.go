package backup

import (
	"context"
	"errors"
	"fmt"
	"net/http"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/rpc"
	"github.com/shepherd-project/shepherd/fsm"
)

// savedKey exists once an administrator has saved the passphrase. It outlasts a change of the passphrase,
// because the new one comes from an administrator's file.
var savedKey = fsm.Key{Resource: Resource, Name: "passphrase-saved"}

// errUnsaved refuses a target whose backups nobody could open after the loss of the servers.
var errUnsaved = errors.New("only the servers have the passphrase, so nobody could open the target's backups when they are lost: " +
	"save it with `sheepctl backup passphrase FILE`, and repeat this command")

// passphraseSaved reports whether the passphrase is known to exist outside the servers.
func (p *policy) passphraseSaved(view *fsm.View) bool {
	ownChoice := p.Passphrase != "" && !generated.MatchString(p.Passphrase)
	return p.hasTarget() || ownChoice || view.Get(savedKey) != nil
}

func (s *Service) servePassphraseSaved(r *http.Request) (struct{}, error) {
	res, err := s.cfg.Node.Forward(r.Context(), &wire.Request{Method: http.MethodPost, Path: PathPassphraseSaved})
	switch {
	case err != nil:
		err = fmt.Errorf("forward to the leader: %s", displayed(err))
	case res.Status != http.StatusOK:
		err = rpc.Errorf(http.StatusConflict, "the leader responded with status %d", res.Status)
	}
	return struct{}{}, err
}

// recordSaved is the leader's half of PathPassphraseSaved.
func (s *Service) recordSaved(ctx context.Context) *wire.Response {
	view := s.cfg.Source.Store.View()
	if view.Get(savedKey) != nil {
		return &wire.Response{Status: http.StatusOK}
	}
	op, err := putOp(view, savedKey, struct{}{})
	if err != nil {
		return wire.Refusal(http.StatusInternalServerError, err.Error())
	}
	if err := ProposeOn(s.cfg.Node)(ctx, op); err != nil {
		s.cfg.Source.Logger.Debug("the saving of the passphrase was not recorded", "error", err)
		return &wire.Response{NotLeader: true} // the sender asks again
	}
	return &wire.Response{Status: http.StatusOK, Committed: true}
}
