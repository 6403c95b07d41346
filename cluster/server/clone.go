package server

import (
	"context"
	"errors"
	"fmt"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/consensus"
	"github.com/shepherd-project/shepherd/cluster/join"
)

// failAsMember ends a server that the cluster has refused. A clone records that first; see join.Home.RememberClone.
func (srv *instance) failAsMember(ctx context.Context, refusal error) {
	if errors.Is(refusal, consensus.ErrCopied) {
		unrecorded := srv.home.RememberClone(srv.node.Servers())
		refusal = errors.Join(refusal, unrecorded, srv.home.RefuseClone(ctx, srv.cfg.Dial, srv.cfg.Advertise))
	}
	srv.fail(refusal)
}

// diagnoseClone reports a clone that has announced itself to this server.
func (srv *instance) diagnoseClone() []wire.InputDiagnosis {
	f := srv.forwards.Load()
	if f == nil {
		return nil
	}
	c := f.gate.RecentClone()
	if c == nil {
		return nil
	}
	message := fmt.Sprintf("the machine at %s is a clone of server %s, and does not start", c.Address, c.Name)
	return []wire.InputDiagnosis{{Check: "clone", Failed: true, Message: message, Remedy: join.CloneRemedy}}
}
