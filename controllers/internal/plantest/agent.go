package plantest

import (
	"fmt"
	"net/netip"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/controllers/internal/nodeutil"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/podutil"
)

// RunPod makes a pod Running and Ready, as its agent would report it.
func (c *Cluster) RunPod(pod *corev1.Pod) bool {
	updated := pod.DeepCopy()
	updated.Status.Phase = corev1.PodRunning
	if updated.Status.PodIP == "" {
		revision := c.Store.View().Revision()
		ip := netip.AddrFrom4([4]byte{10, 42, byte(revision >> 8), byte(revision)}).String()
		updated.Status.PodIP, updated.Status.PodIPs = ip, []corev1.PodIP{{IP: ip}}
	}
	podutil.SetCondition(updated, corev1.PodCondition{Type: corev1.PodReady, Status: corev1.ConditionTrue}, metav1.NewTime(time.Now()))
	return c.Apply((&plan.Change{}).Update(pod, updated))
}

// EndPod makes the container of a pod exit, as its agent would report it.
func (c *Cluster) EndPod(pod *corev1.Pod, code int32) bool {
	updated := pod.DeepCopy()
	updated.Status.Phase = corev1.PodSucceeded
	if code != 0 {
		updated.Status.Phase = corev1.PodFailed
	}
	updated.Status.ContainerStatuses = []corev1.ContainerStatus{{Name: "main", State: corev1.ContainerState{
		Terminated: &corev1.ContainerStateTerminated{ExitCode: code, FinishedAt: metav1.Now()}}}}
	podutil.SetCondition(updated, corev1.PodCondition{Type: corev1.PodReady, Status: corev1.ConditionFalse}, metav1.NewTime(time.Now()))
	return c.Apply((&plan.Change{}).Update(pod, updated))
}

// Kubelet is an agent that needs a second to start a pod and half of one to
// stop it.
func (c *Cluster) Kubelet(name string, stopCh <-chan struct{}) {
	node := Node(name)
	node.Status.DeclaredFeatures = []string{resource.FeatureTokens}
	if !c.Exists(node) {
		Create(c, node)
	}
	seen := map[string]time.Time{}
	ticker := time.NewTicker(100 * time.Millisecond)
	defer ticker.Stop()
	for beat := 0; ; beat++ {
		if beat%100 == 0 {
			c.Mu.Lock()
			c.LastHeartbeat[name] = time.Now()
			c.Mu.Unlock()
		}
		if nodeutil.ReadyStatus(Read(c, node)) != corev1.ConditionTrue {
			Edit(c, node, AsReady)
		}
		for _, pod := range c.Pods("") {
			if pod.Spec.NodeName == name {
				c.SyncPod(pod, seen)
			}
		}
		select {
		case <-stopCh:
			return
		case <-ticker.C:
		}
	}
}

// SyncPod advances one pod as its agent would. seen records when each of its phases began.
func (c *Cluster) SyncPod(pod *corev1.Pod, seen map[string]time.Time) {
	since := func(what string) time.Duration {
		key := fmt.Sprintf("%s/%s", pod.UID, what)
		if _, ok := seen[key]; !ok {
			seen[key] = time.Now()
		}
		return time.Since(seen[key])
	}
	switch {
	case pod.DeletionTimestamp != nil:
		if since("stop") >= 500*time.Millisecond {
			if len(pod.Finalizers) == 0 {
				c.Apply((&plan.Change{}).Remove(pod))
				return
			}
			if ptr.Deref(pod.DeletionGracePeriodSeconds, 0) > 0 {
				updated := pod.DeepCopy()
				resource.SetDeleted(updated, time.Now(), 0)
				c.Apply((&plan.Change{}).Update(pod, updated))
			}
		}
	case podutil.Finished(pod):
	case !podutil.Ready(pod) && since("start") >= time.Second:
		c.RunPod(pod)
	case pod.Spec.RestartPolicy == corev1.RestartPolicyNever && since("work") >= time.Second:
		c.EndPod(pod, 0)
	}
}

// Heartbeat records a heartbeat of a node.
func (c *Cluster) Heartbeat(names ...string) {
	c.Mu.Lock()
	defer c.Mu.Unlock()
	for _, name := range names {
		c.LastHeartbeat[name] = time.Now()
	}
}

// ReadyNodes creates ready nodes with a fresh heartbeat.
func (c *Cluster) ReadyNodes(names ...string) []*corev1.Node {
	var nodes []*corev1.Node
	for _, name := range names {
		node := Create(c, Node(name))
		nodes = append(nodes, Edit(c, node, AsReady))
	}
	c.Heartbeat(names...)
	return nodes
}

// PodOn creates a running pod on a node.
func (c *Cluster) PodOn(name, node string, tolerations ...corev1.Toleration) *corev1.Pod {
	pod := Create(c, Pod(name, nil))
	pod.Spec.NodeName, pod.Spec.Tolerations = node, tolerations
	c.RunPod(pod)
	return Read(c, pod)
}

// SetReady reports a pod as ready, or as not ready.
func (c *Cluster) SetReady(name string, status corev1.ConditionStatus) {
	c.T.Helper()
	Edit(c, Pod(name, nil), func(p *corev1.Pod) {
		podutil.SetCondition(p, corev1.PodCondition{Type: corev1.PodReady, Status: status}, metav1.NewTime(time.Now()))
	})
}

// RunAll runs the pods that pick selects.
func (c *Cluster) RunAll(pick func(*corev1.Pod) bool) {
	for _, pod := range c.ActivePods("default") {
		if !podutil.Ready(pod) && pick(pod) {
			c.RunPod(pod)
		}
	}
}

// AnyPod selects every pod.
func AnyPod(*corev1.Pod) bool { return true }

// StopTerminating removes the terminating pods, as their agents would.
func (c *Cluster) StopTerminating() {
	for _, pod := range c.Pods("default") {
		if pod.DeletionTimestamp != nil {
			c.MustApply((&plan.Change{}).Remove(pod))
		}
	}
}
