package restore

import (
	"context"
	"errors"

	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/access"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/machine"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/session"
)

// announce says what the new machines take over, and what they cannot. All machines have their programs by now.
func (t *restore) announce(ctx context.Context) error {
	p, addresses := planSuccession(t.lineage, t.Hosts, t.x.Heirs, t.saved)
	t.Show(p)
	if err := t.x.AnnounceAddresses(ctx, addresses, t.saved.Sites, t.saved.Services); err != nil {
		return err
	}
	return session.Steps(ctx, t.announceData, t.planOwnership, t.revocations.announce)
}

func (t *restore) announceData(ctx context.Context) error {
	return t.volumes.announce(ctx, t.lostNodes(), t.Confirm || t.Rehearse)
}

// planOwnership lets new nodes own VIPs before the restore is confirmed, if that can take none from the
// original cluster: each VIP is free on their network, and no program moves one in a cloud.
func (t *restore) planOwnership(ctx context.Context) error {
	first := t.First()
	vips := vipsToOwn(access.VIPOf(machine.Merged(first.Settings, first.Kept, first.Host.Wanted[layout.Server])), t.saved.Services)
	if t.Confirm || len(vips) == 0 || len(t.Services(func(s *machine.Service) bool { return s.Role == layout.Agent && machine.Missing(s) })) == 0 {
		return nil
	}
	var why error
	if access.HasFloatingIP(t.Connection) {
		why = errors.New("a floating IP would be taken from the old cluster, if that still runs")
	}
	for _, ip := range vips {
		if why == nil {
			why = access.CheckAddress(ctx, t.Connection, ip, true)
		}
	}
	if t.decided.MayOwnVIPs = why == nil; why != nil && ctx.Err() == nil {
		t.Say("warning: new nodes own no VIP until the restore is confirmed, which --confirm does: %v", why)
	}
	return ctx.Err()
}
