package nodestatus

import (
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
)

// pressureDuration is how long a pressure condition lasts after an eviction, as in Kubernetes.
const pressureDuration = 5 * time.Minute

// reclaimTime is how long an eviction may take to free what the pod had.
const reclaimTime = 20 * time.Second

// Pressure records which resources caused evictions, the time of the latest one, and what is low
// now. Its zero value is ready to use, by several goroutines.
type Pressure struct {
	mu      sync.Mutex
	evicted map[corev1.NodeConditionType]time.Time
	low     map[corev1.NodeConditionType]string // the messages; "" while a resource has its reserve
}

// SetLow sets the message of a condition, and reports whether it has changed.
func (p *Pressure) SetLow(kind corev1.NodeConditionType, message string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.low == nil {
		p.low = map[corev1.NodeConditionType]string{}
	}
	changed := p.low[kind] != message
	p.low[kind] = message
	return changed
}

// Reclaiming reports whether a pod was just evicted for disk space or PIDs.
func (p *Pressure) Reclaiming() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return time.Since(p.evicted[corev1.NodeDiskPressure]) < reclaimTime || time.Since(p.evicted[corev1.NodePIDPressure]) < reclaimTime
}

// RecordEviction records an eviction for the resource of that condition.
func (p *Pressure) RecordEviction(kind corev1.NodeConditionType) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.evicted == nil {
		p.evicted = map[corev1.NodeConditionType]time.Time{}
	}
	p.evicted[kind] = time.Now()
}

// Condition returns a pressure condition. While it is true, the scheduler prefers other nodes: the
// replacement of an evicted pod would soon use as much again.
func (p *Pressure) Condition(kind corev1.NodeConditionType) corev1.NodeCondition {
	p.mu.Lock()
	defer p.mu.Unlock()
	c := corev1.NodeCondition{Type: kind, Status: corev1.ConditionFalse, Reason: reasonAgent}
	if at, ok := p.evicted[kind]; ok && time.Since(at) < pressureDuration {
		c.Status, c.Message = corev1.ConditionTrue, "a pod was evicted because the node was low on this resource"
	}
	if p.low[kind] != "" {
		c.Status, c.Message = corev1.ConditionTrue, p.low[kind]
	}
	return c
}
