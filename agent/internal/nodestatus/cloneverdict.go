package nodestatus

import (
	"context"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/agent/host/loop"
	"github.com/shepherd-project/shepherd/agent/upstream/apiclient"
	"github.com/shepherd-project/shepherd/api/base/atomicfile"
	"github.com/shepherd-project/shepherd/api/base/datadir"
	"github.com/shepherd-project/shepherd/api/wire"
)

// A clone stays one until an operator removes its verdict file. Otherwise it would take the Node whenever both
// machines boot. The verdict may have hit the original, if the clone booted first. So it stops processes, and erases nothing.

const (
	// announceInterval is how often a clone renews the condition that reports it.
	announceInterval = time.Minute
	// conditionTTL is how long the node keeps that condition without a renewal.
	conditionTTL = 5 * time.Minute
	// withdrawTimeout is how long a clone that stops tries to remove the condition.
	withdrawTimeout = 2 * time.Second
)

// remember records the verdict. If that fails, the next start runs the protocol again.
func (s *CloneDetector) remember() {
	text := "This machine is a clone of node " + s.node + ". Remove this file only when the other machine is off for good.\n"
	if err := atomicfile.Save(s.verdict, []byte(text), 0o600); err != nil {
		s.logger.Warn("cannot record that this machine is a clone", "error", err)
	}
}

func (s *CloneDetector) remedy() string {
	return "to make the clone a separate node, stop shepherd there, run `shepherd cleanup`, empty its data directory, and join again. " +
		"To keep the clone instead, turn the other machine off. Then remove " + datadir.Display(s.verdict) +
		" on the clone, and restart shepherd there"
}

// cloneCondition reports the clone at an address.
func (s *CloneDetector) cloneCondition(address, state string) corev1.NodeCondition {
	problem := fmt.Sprintf("The machine at %.64s is a clone of this node and %s", address, state)
	return corev1.NodeCondition{Type: conditionCloned, Status: corev1.ConditionTrue, Reason: "DataDirectoryCopied",
		Message: wire.JoinRemedy(problem, s.remedy())}
}

const stateIdle = "runs no pods"

func isCloneCondition(c corev1.NodeCondition) bool { return c.Type == conditionCloned }

// reportClone sets the condition if another boot is claiming the Node, and removes that of a clone which has gone.
// It must be called before the status names this boot.
func (s *CloneDetector) reportClone(st *corev1.NodeStatus) {
	at := slices.IndexFunc(st.Conditions, isCloneCondition)
	if at < 0 {
		return
	}
	c := st.Conditions[at]
	switch {
	case c.Status == corev1.ConditionUnknown && st.NodeInfo.BootID != s.boot:
		s.logger.Warn("clone detected: another machine has a copy of this data directory; it was told to stay idle", "address", c.Message)
		setNodeCondition(st, s.cloneCondition(c.Message, stateIdle))
		s.cloneBeat, s.cloneSeen = st.Conditions[at].LastHeartbeatTime, time.Now()
	case c.Status != corev1.ConditionUnknown && !c.LastHeartbeatTime.Equal(&s.cloneBeat):
		s.cloneBeat, s.cloneSeen = c.LastHeartbeatTime, time.Now()
	case c.Status == corev1.ConditionUnknown, time.Since(s.cloneSeen) > conditionTTL:
		st.Conditions = slices.Delete(st.Conditions, at, at+1)
	}
}

// Idle is all that a clone does until ctx ends. It calls stopPods until that succeeds, and reports itself in the Node.
func (s *CloneDetector) Idle(ctx context.Context, stopPods func(context.Context) error) {
	retry := loop.Backoff{Base: time.Second, Limit: announceInterval}
	state := ""
	for ctx.Err() == nil {
		if state != stateIdle {
			state = s.stop(ctx, stopPods)
		}
		err := s.editConditions(ctx, func(st *corev1.NodeStatus) {
			setNodeCondition(st, s.cloneCondition(s.address(), state))
			st.Conditions[slices.IndexFunc(st.Conditions, isCloneCondition)].LastHeartbeatTime = metav1.Now()
		})
		if err != nil && ctx.Err() == nil {
			s.logger.Log(retry.Level(), "cannot report this clone in its Node, retrying", "error", err)
		}
		if err != nil || state != stateIdle {
			loop.Sleep(ctx, retry.Next())
		} else {
			loop.Sleep(ctx, announceInterval)
		}
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), withdrawTimeout)
	defer cancel()
	withdraw := func(st *corev1.NodeStatus) { st.Conditions = slices.DeleteFunc(st.Conditions, isCloneCondition) }
	if err := s.editConditions(ctx, withdraw); err != nil {
		s.logger.Info("the Node reports this clone for some more minutes", "error", err)
	}
}

// stop returns the state of the clone's pods.
func (s *CloneDetector) stop(ctx context.Context, stopPods func(context.Context) error) string {
	if err := stopPods(ctx); err != nil {
		s.logger.Error("clone detected: this machine was copied from a running node, and cannot stop all of its pods; "+
			"retrying. Turn it off if that lasts", "node", s.node, "error", err)
		return "cannot stop all of its pods"
	}
	s.logger.Error("clone detected: this machine was copied from a running node, so it runs no pods. Its data is kept",
		"node", s.node, "remedy", s.remedy())
	return stateIdle
}

// editConditions changes the Node's status, unless a new boot is claiming the Node just now.
func (s *CloneDetector) editConditions(ctx context.Context, edit func(*corev1.NodeStatus)) error {
	ctx, cancel := context.WithTimeout(ctx, apiclient.Timeout)
	defer cancel()
	node, err := s.get(ctx)
	if err != nil || node == nil {
		return err
	}
	isClaimed := wire.NodeCondition(node, conditionCloned).Status == corev1.ConditionUnknown
	if isClaimed && node.Status.NodeInfo.BootID != s.boot {
		return nil
	}
	edit(&node.Status)
	_, err = s.client.UpdateStatus(ctx, node, metav1.UpdateOptions{})
	return err
}
