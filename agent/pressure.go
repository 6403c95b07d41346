package agent

import (
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
)

// pressureLasts is how long a Node says that the machine had too little of something, as in
// Kubernetes.
const pressureLasts = 5 * time.Minute

// pressure is for want of what pods were evicted, and when the last one was. Its zero value
// is ready to use, by several goroutines.
type pressure struct {
	mu      sync.Mutex
	evicted map[corev1.NodeConditionType]time.Time
}

func (p *pressure) note(kind corev1.NodeConditionType) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.evicted == nil {
		p.evicted = map[corev1.NodeConditionType]time.Time{}
	}
	p.evicted[kind] = time.Now()
}

// condition is what the Node says. The servers then rather send new pods elsewhere: the
// successor of an evicted pod would soon take as much again.
func (p *pressure) condition(kind corev1.NodeConditionType) corev1.NodeCondition {
	p.mu.Lock()
	defer p.mu.Unlock()
	c := corev1.NodeCondition{Type: kind, Status: corev1.ConditionFalse, Reason: reasonAgent}
	if at, ok := p.evicted[kind]; ok && time.Since(at) < pressureLasts {
		c.Status, c.Message = corev1.ConditionTrue, "a pod was evicted because the node was low on this resource"
	}
	return c
}

// relieve evicts the pod that has taken most of what the machine lacks.
func (m *podManager) relieve(kind corev1.NodeConditionType, pod *corev1.Pod, why string) {
	m.machine.pressure.note(kind)
	kick(m.news)
	m.evict(pod, why)
}
