package join

import (
	"context"
	"time"

	"github.com/shepherd-project/shepherd/cluster/pki"
)

const (
	// maxRenewPause is the longest time between two looks at the certificate.
	maxRenewPause = time.Hour
	// renewTries is how often an agent looks at its certificate during its life, at
	// least. About half of these times come after the renewal is due.
	renewTries = 20
	// renewAttempt bounds one attempt.
	renewAttempt = time.Minute
)

// KeepRenewed renews the agent's certificate at half of its life, until ctx ends.
// servers returns the servers to ask at that moment. The joiner's own list is not used:
// after a year, none of its servers may be left.
func (h *AgentHome) KeepRenewed(ctx context.Context, j Client, verifier *pki.Verifier, servers func() []string) {
	for {
		if h.Source.NeedsRenewal(time.Now()) {
			j.Servers = servers()
			h.renew(ctx, &j, verifier)
		}
		leaf := h.Source.Leaf()
		select {
		case <-time.After(max(min(maxRenewPause, leaf.NotAfter.Sub(leaf.NotBefore.Add(pki.Backdate))/renewTries), time.Second)):
		case <-ctx.Done():
			return
		}
	}
}

func (h *AgentHome) renew(ctx context.Context, j *Client, verifier *pki.Verifier) {
	attempt, cancel := context.WithTimeout(ctx, renewAttempt)
	defer cancel()
	err := j.Renew(attempt, verifier, h.Source)
	if j.Logger == nil || ctx.Err() != nil {
		return
	}
	if err != nil {
		j.Logger.Warn("certificate renewal failed; retrying", "valid until", h.Source.Leaf().NotAfter, "error", err)
		return
	}
	j.Logger.Info("the certificate was renewed", "valid until", h.Source.Leaf().NotAfter)
}
