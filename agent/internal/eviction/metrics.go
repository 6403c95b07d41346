package eviction

import (
	"github.com/prometheus/client_golang/prometheus"
	corev1 "k8s.io/api/core/v1"
)

// signal is the cause of an eviction, as the kubelet names it.
type signal string

const (
	signalMemory         signal = "allocatableMemory.available" // the limit of all pods together
	signalHostMemory     signal = "memory.available"
	signalDisk           signal = "nodefs.available"
	signalInodes         signal = "nodefs.inodesFree"
	signalPIDs           signal = "pid.available"
	signalEmptyDirLimit  signal = "emptydirfs.limit"
	signalContainerLimit signal = "ephemeralcontainerfs.limit"
	signalPodLimit       signal = "ephemeralpodfs.limit"
)

// newCounter starts every signal at 0. Otherwise rate() would miss the first eviction.
func newCounter() *prometheus.CounterVec {
	c := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "kubelet_evictions", Help: "Pods that the node has evicted, by the scarce resource or the exceeded limit.",
	}, []string{"eviction_signal"})
	for _, s := range []signal{signalMemory, signalHostMemory, signalDisk, signalInodes, signalPIDs, signalEmptyDirLimit, signalContainerLimit, signalPodLimit} {
		c.WithLabelValues(string(s))
	}
	return c
}

// Metrics returns the count of evictions.
func (m *Manager) Metrics() prometheus.Collector { return m.evictions }

// evict evicts a pod, and counts that.
func (m *Manager) evict(cause signal, pod *corev1.Pod, message string) {
	m.evictions.WithLabelValues(string(cause)).Inc()
	m.cfg.Pods.Evict(pod, message)
}
