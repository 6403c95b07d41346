package podsync

import (
	"context"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/agent/internal/eviction"
	"github.com/shepherd-project/shepherd/agent/upstream/agenttest"
	"github.com/shepherd-project/shepherd/api/wire"
)

// setReader gives the pod unsent data for a reader that needs this time, and that stops after readsFor.
func (n *node) setReader(needs, readsFor time.Duration) {
	network, began := n.cfg.Network.(*fakeNetwork), time.Now()
	network.mu.Lock()
	defer network.mu.Unlock()
	network.unsent = func() int64 { return max(0, needs-min(time.Since(began), readsFor)).Milliseconds() }
}

func (n *node) hasLink() bool {
	network := n.cfg.Network.(*fakeNetwork)
	network.mu.Lock()
	defer network.mu.Unlock()
	return len(network.removed) == 0
}

func TestLinkStaysWhileUnsentDataShrinks(t *testing.T) {
	const grace, late = 30 * time.Second, 2 * maxUnsentPoll
	ends := map[string]func(*node){
		"exit":     func(n *node) { n.runtime.exit(string(n.cluster.Pod().UID), "a", 0) },
		"deletion": func(n *node) { n.cluster.Delete(30) },
	}
	for reader, c := range map[string]struct{ needs, readsFor, want time.Duration }{
		"nothing to read": {0, 0, 0},
		"slow":            {20 * time.Second, time.Hour, 20 * time.Second},
		"too slow":        {time.Minute, time.Hour, grace},
		"stalled":         {time.Minute, 0, stallTimeout},
		"stalls later":    {time.Minute, 10 * time.Second, 10*time.Second + stallTimeout},
	} {
		for name, end := range ends {
			t.Run(name+"/"+reader, func(t *testing.T) {
				onNode(t, func(n *node) {
					pod := agenttest.Pod("a")
					pod.Spec.RestartPolicy = corev1.RestartPolicyNever
					n.run(pod)
					n.after(time.Minute)
					n.setReader(c.needs, c.readsFor)
					end(n)
					if c.want > 0 {
						got := n.after(c.want - time.Millisecond)
						if !n.hasLink() || got == nil || got.Status.Phase != corev1.PodRunning {
							t.Fatalf("the pod has ended too early: %v", got)
						}
						ready := agenttest.Condition(got.Status, corev1.PodReady)
						if completed := ready.Reason == "PodCompleted"; completed != (name == "exit") { // a stop signal is no success
							t.Errorf("the pod is not ready for the reason %s", ready.Reason)
						}
						if ready.Status != corev1.ConditionFalse || got.Status.ContainerStatuses[0].State.Terminated == nil {
							t.Errorf("the status hides that the container has ended: %v", got.Status)
						}
					}
					got := n.after(min(late, c.want))
					if n.hasLink() || (got != nil && got.Status.Phase != corev1.PodSucceeded) {
						t.Errorf("the pod has not ended: %v", got)
					}
				})
			})
		}
	}
}

// Its kernel reopens the window only when it has read a whole receive buffer.
func TestReaderOf16KBPerSecondGetsAllData(t *testing.T) {
	const rate, buffer, steps = 16_000, 128 << 10, 3
	const step = buffer * time.Second / rate
	onNode(t, func(n *node) {
		n.run(agenttest.Pod("a"))
		n.after(time.Minute)
		network, began := n.cfg.Network.(*fakeNetwork), time.Now()
		network.mu.Lock()
		network.unsent = func() int64 { return buffer * max(0, steps-int64(time.Since(began)/step)) }
		network.mu.Unlock()
		n.cluster.Delete(30)
		if n.after(steps*step - time.Millisecond); !n.hasLink() {
			t.Error("the link has gone before the data")
		}
	})
}

// The whole machine stands still, so the reader has taken nothing when the agent looks again.
func TestAPauseOfTheMachineIsNoStalledReader(t *testing.T) {
	onNode(t, func(n *node) {
		n.run(agenttest.Pod("a"))
		n.after(time.Minute)
		network, looks := n.cfg.Network.(*fakeNetwork), 0
		network.mu.Lock()
		network.unsent = func() int64 {
			if looks++; looks == 2 {
				time.Sleep(2 * stallTimeout)
			}
			return 63_488
		}
		network.mu.Unlock()
		n.cluster.Delete(60)
		if n.after(2*stallTimeout + time.Second); !n.hasLink() {
			t.Error("the link has gone with the end of the pause")
		}
	})
}

func TestForcedDeletionWaitsForNoReader(t *testing.T) {
	for name, before := range map[string]func(*node){
		"a running pod":     func(*node) {},
		"a terminating pod": func(n *node) { n.cluster.Delete(30) },
		"a finished pod":    func(n *node) { n.runtime.exit(string(n.cluster.Pod().UID), "a", 0) },
	} {
		t.Run(name, func(t *testing.T) {
			onNode(t, func(n *node) {
				pod := agenttest.Pod("a")
				pod.Spec.RestartPolicy = corev1.RestartPolicyNever
				n.run(pod)
				n.after(time.Minute)
				n.setReader(time.Hour, time.Hour)
				before(n)
				n.after(time.Second)
				n.cluster.Delete(0)
				if n.after(time.Millisecond); n.hasLink() {
					t.Error("the link is still there")
				}
			})
		})
	}
}

func TestShutdownWaitsForUnsentData(t *testing.T) {
	for limit, want := range map[time.Duration]time.Duration{time.Hour: 20 * time.Second, 10 * time.Second: 10 * time.Second} {
		onNode(t, func(n *node) {
			pod := agenttest.Pod("a")
			pod.Spec.RestartPolicy = corev1.RestartPolicyNever
			n.run(pod)
			n.after(time.Minute)
			n.setReader(20*time.Second, time.Hour)
			began := time.Now()
			n.ShutDown(context.Background(), began.Add(limit))
			if took := time.Since(began); took < want || took > want+maxUnsentPoll {
				t.Errorf("a shutdown within %v took %v, want %v", limit, took, want)
			}
			if got := n.after(0); !wire.PhaseFinished(got.Status.Phase) {
				t.Errorf("the phase is %s", got.Status.Phase)
			}
		})
	}
}

// The container exits with 0 on its stop signal, so only the reason tells that its work is not done.
func TestFailureOutlastsAnAgentThatWaitsForReaders(t *testing.T) {
	for reason, fail := range map[string]func(*node){
		reasonDeadline:  func(n *node) { n.after(time.Minute) },
		eviction.Reason: func(n *node) { n.Evict(n.cluster.Pod(), "The node is low on memory.") },
	} {
		t.Run(reason, func(t *testing.T) {
			onNode(t, func(n *node) {
				pod := agenttest.Pod("a")
				pod.Spec.RestartPolicy, pod.Spec.ActiveDeadlineSeconds = corev1.RestartPolicyNever, ptr.To[int64](120)
				n.run(pod)
				n.after(time.Minute)
				n.setReader(time.Hour, time.Hour)
				fail(n)
				if got := n.after(2 * unsentReportDelay).Status; got.Phase != corev1.PodRunning || agenttest.Condition(got, corev1.PodReady).Reason == "PodCompleted" {
					t.Errorf("during the wait, the phase is %s, and the conditions are %v", got.Phase, got.Conditions)
				}
				n.restartAgent(func() {})
				if got := n.after(time.Minute).Status; got.Phase != corev1.PodFailed || got.Reason != reason {
					t.Errorf("the pod is %s, with the reason %q", got.Phase, got.Reason)
				}
			})
		})
	}
}
