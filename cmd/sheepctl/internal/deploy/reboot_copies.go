package deploy

import (
	"context"
	"fmt"

	"github.com/shepherd-project/shepherd/api/replica"
)

// awaitResync waits until no volume needs the machine.
func (b *reboot) awaitResync(ctx context.Context, t *rebootTarget) error {
	if t.agent == nil {
		return nil
	}
	return awaitReplicas(ctx, b.run, t.label+" has the only up-to-date copy of", func(r *replica.Record) bool {
		return isSoleCopy(r, t.agent.name())
	})
}

// awaitCopies keeps a kernel that lacks the module from reaching the next machine.
func (b *reboot) awaitCopies(ctx context.Context, t *rebootTarget) error {
	if t.agent == nil {
		return nil
	}
	claims, err := claimsWithCopyOn(ctx, b.run, t.agent.name())
	if err != nil || (!t.Replicas && len(claims) == 0) {
		return err
	}
	if err := awaitReplicaFeature(ctx, b.run, t.agent); err != nil {
		return fmt.Errorf("%s can no longer hold replicated volumes, because %w. Repair that, or boot its previous kernel. "+
			"To go on without them, name only the other machines", t.label, err)
	}
	return awaitReplicas(ctx, b.run, t.label+" has no up-to-date copy yet of", func(r *replica.Record) bool {
		own := r.On(t.agent.name())
		return own != nil && (own.State != replica.Current || own.Problem != "")
	})
}
