package backup

import (
	"context"
	"errors"
	"fmt"

	"github.com/hashicorp/raft"

	"github.com/shepherd-project/shepherd/api/base/datadir"
	"github.com/shepherd-project/shepherd/cluster/internal/keycheck"
	"github.com/shepherd-project/shepherd/cluster/internal/repairlog"
	"github.com/shepherd-project/shepherd/cluster/join"
	"github.com/shepherd-project/shepherd/cluster/seal"
	"github.com/shepherd-project/shepherd/cluster/storage"
)

var (
	// errLoss refuses a damaged log without RecoverConfig.AcceptLoss.
	errLoss = errors.New("a recovery from this server would lose writes")
	// errSoundPeer refuses a loss that another server can avoid.
	errSoundPeer = errors.New("another server has a sound log")
)

// Loss is what a recovery gives up of a damaged log.
type Loss struct {
	Damage []*storage.Damage
	Kept   storage.SoundPart
}

// inspect returns the salvage of a log that cannot be used whole, and else nil. What needs no peer, it repairs.
func (r *recovery) inspect(h *join.Home) (*storage.Salvage, error) {
	keys := keycheck.New(h.Keys)
	salvage, err := storage.Inspect(r.cfg.DataDir, h.ID(), keys)
	if err != nil {
		return nil, err
	}
	if err := keys.Verdict(); err != nil { // the entries only look damaged
		if salvage.Complete() {
			return nil, nil // the recovery needs none of them
		}
		return nil, fmt.Errorf("%s does not fit the log: %w. Restore that file from a copy, or restore a backup", seal.FileName, err)
	}
	if len(salvage.Damage) == 0 {
		return nil, nil
	}
	var records repairlog.Writer
	corrected, err := salvage.CorrectBits()
	if len(corrected) > 0 {
		records.Add(r.cfg.DataDir, r.cfg.Now, r.logger, "a flipped bit was corrected", corrected...)
	}
	switch {
	case err != nil:
		return nil, err
	case len(corrected) > 0:
		return r.inspect(h)
	case !salvage.Complete():
		return salvage, nil
	}
	if err := salvage.Rebuild(); err != nil {
		return nil, err
	}
	records.Add(r.cfg.DataDir, r.cfg.Now, r.logger, "written anew from its sound parts", salvage.Damage...)
	return nil, nil
}

// openDamaged opens the sound part of a damaged log, if the loss is accepted and no other server can avoid it.
// Until it has reported the loss it changes nothing.
func (r *recovery) openDamaged(ctx context.Context, h *join.Home, salvage *storage.Salvage) error {
	kept, err := salvage.SoundPart()
	if err != nil {
		return fmt.Errorf("%w, and %w. Recover another server, or restore a backup", salvage.Damage[0], err)
	}
	if !r.cfg.AcceptLoss {
		return fmt.Errorf("%w: %w. If another server has a sound log, start both, or recover that one. If none has, "+
			"--accept-loss keeps the log up to entry %d, and gives up %s", errLoss, salvage.Damage[0], kept.Index, kept.Loss())
	}
	r.setMembers(raft.Configuration{Servers: salvage.Members()}) // they may have joined after the sound part
	if err := h.RenewAdmin(r.cfg.Now); err != nil {              // the other members are asked with it
		return err
	}
	survivors, err := r.askMembers(ctx, h)
	if err != nil {
		return err
	}
	if len(survivors) > 0 { // a server that waits for a repair reports no status
		return fmt.Errorf("%w: %s at %s. Start this server, which then repairs its files. If no leader is elected, stop all servers and recover %[2]s",
			errSoundPeer, survivors[0].Name, survivors[0].Address)
	}
	if err := r.checkCallers(ctx, h, nil); err != nil {
		return err
	}
	values, err := salvage.Values()
	if err == nil {
		err = r.checkDifference(values)
	}
	if err == nil {
		err = r.cfg.OnLoss(Loss{Damage: salvage.Damage, Kept: kept})
	}
	if err != nil {
		return err
	}
	files, aside, err := salvage.OpenSoundPart(r.storageConfig(), r.logger)
	if err != nil {
		return err
	}
	r.files, r.out.Aside = files, datadir.Display(aside)
	r.out.Index, r.out.Term = kept.Index, kept.Term
	return nil
}
