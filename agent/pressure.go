package agent

import (
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
)

// pressureLasts is how long a Node says that the machine had too little of something, as in
// Kubernetes.
const pressureLasts = 5 * time.Minute

// reliefTime is how long an eviction may take to free what the pod had.
const reliefTime = 20 * time.Second

// pressure records which resources caused evictions, the time of the latest one, and what is low
// now. Its zero value is ready to use, by several goroutines.
type pressure struct {
	mu      sync.Mutex
	evicted map[corev1.NodeConditionType]time.Time
	lowDisk string // the message of DiskPressure; "" while the disk has its reserve
}

// setLowDisk reports whether the message has changed.
func (p *pressure) setLowDisk(message string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	changed := p.lowDisk != message
	p.lowDisk = message
	return changed
}

// relieving reports whether a pod was just evicted for disk space or PIDs.
func (p *pressure) relieving() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return time.Since(p.evicted[corev1.NodeDiskPressure]) < reliefTime || time.Since(p.evicted[corev1.NodePIDPressure]) < reliefTime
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
	if kind == corev1.NodeDiskPressure && p.lowDisk != "" {
		c.Status, c.Message = corev1.ConditionTrue, p.lowDisk
	}
	return c
}

// relieve evicts the pod that has taken most of what the machine lacks.
func (m *podManager) relieve(kind corev1.NodeConditionType, pod *corev1.Pod, why string) {
	m.machine.pressure.note(kind)
	kick(m.news)
	m.evict(pod, why)
}
