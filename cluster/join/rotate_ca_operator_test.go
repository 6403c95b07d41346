package join

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/shepherd-project/shepherd/cluster/pki"
)

// slowNodeCluster has one node, which confirms each phase after a delay.
type slowNodeCluster struct {
	t        *testing.T
	delay    time.Duration
	phases   []CAPhase // the first is the current one
	entered  time.Time
	requests int
}

func (c *slowNodeCluster) post(_ context.Context, path string, in, out any) error {
	if path != PathRotateCA {
		return nil
	}
	c.requests++
	phase := c.phases[0]
	status := CAStatus{Phase: phase, Stage: string(phase), Renewed: true}
	if phase.AwaitsNodes() && time.Since(c.entered) < c.delay {
		status.Waiting = []Awaited{{Role: pki.RoleAgent, Name: "w", Reason: "has not confirmed this step yet"}}
	}
	if in.(CARequest).Leave == status.Stage {
		if len(status.Waiting) > 0 {
			c.t.Errorf("the operator leaves the phase %s before the node has confirmed it", phase)
		}
		c.phases = c.phases[1:]
		c.entered = time.Now()
	}
	*out.(*CAStatus) = status
	return nil
}

func TestOperatorFollowsThePaceOfTheMembers(t *testing.T) {
	for _, c := range []struct {
		delay, within time.Duration
		requests      int
	}{
		{delay: 100 * time.Millisecond, within: time.Second, requests: 20},
		{delay: time.Minute, within: 3*time.Minute + 2*time.Second, requests: 400},
	} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			cluster := &slowNodeCluster{t: t, delay: c.delay, entered: began, phases: []CAPhase{CATrust, CAIssue, CARenew, CARefuse, CADone}}
			operator := &CAOperator{Post: cluster.post, Say: t.Logf}
			if _, err := operator.Run(t.Context()); err != nil {
				t.Fatal(err)
			}
			if took := time.Since(began); took > c.within || cluster.requests > c.requests {
				t.Errorf("with a delay of %v, it takes %v and %d requests; want at most %v and %d", c.delay, took, cluster.requests, c.within, c.requests)
			}
		})
	}
}
