package join

import (
	"context"
	"errors"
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

// Cluster is what a running agent knows of its cluster.
type Cluster interface {
	// Servers are the servers to ask at this moment. The joiner's own list is not used:
	// after a year, none of its servers may be left.
	Servers() []string
	// ClusterTime is the time by which they judge certificates.
	ClusterTime() time.Time
	// ClusterTimeJumped receives after a step of that time.
	ClusterTimeJumped() <-chan struct{}
}

// KeepValid renews the agent's certificate at half of its life, and at once if it has expired or
// not begun. It returns nil when ctx ends. If the cluster refuses to renew a certificate that is
// not valid, the error wraps ErrRefused: the machine needs a join token then.
func (h *AgentHome) KeepValid(ctx context.Context, j Client, verifier *pki.Verifier, c Cluster) error {
	for {
		var err error
		if h.Source.NeedsRenewal(c.ClusterTime()) {
			j.Servers = c.Servers()
			err = h.renew(ctx, &j, verifier)
		}
		leaf, now := h.Source.Leaf(), c.ClusterTime()
		wait := max(min(maxRenewPause, leaf.NotAfter.Sub(leaf.NotBefore.Add(pki.Backdate))/renewTries), time.Second)
		if err != nil && (now.Before(leaf.NotBefore) || now.After(leaf.NotAfter)) {
			if errors.Is(err, ErrRefused) {
				return err
			}
			wait = time.Second
		}
		select {
		case <-time.After(wait):
		case <-c.ClusterTimeJumped():
		case <-ctx.Done():
			return nil
		}
	}
}

// KeepRenewed is KeepValid by this machine's clock. It goes on after a refusal, until ctx ends.
func (h *AgentHome) KeepRenewed(ctx context.Context, j Client, verifier *pki.Verifier, servers func() []string) {
	for h.KeepValid(ctx, j, verifier, localTime(servers)) != nil { // renew has logged it
		select {
		case <-time.After(maxRenewPause):
		case <-ctx.Done():
			return
		}
	}
}

// localTime is a Cluster of which only the servers are known.
type localTime func() []string

func (l localTime) Servers() []string                { return l() }
func (localTime) ClusterTime() time.Time             { return time.Now() }
func (localTime) ClusterTimeJumped() <-chan struct{} { return nil }

func (h *AgentHome) renew(ctx context.Context, j *Client, verifier *pki.Verifier) error {
	attempt, cancel := context.WithTimeout(ctx, renewAttempt)
	defer cancel()
	err := j.Renew(attempt, verifier, h.Source)
	switch {
	case j.Logger == nil || ctx.Err() != nil:
	case err != nil:
		j.Logger.Warn("certificate renewal failed; retrying", "valid until", h.Source.Leaf().NotAfter, "error", err)
	default:
		j.Logger.Info("the certificate was renewed", "valid until", h.Source.Leaf().NotAfter)
	}
	return err
}
