package volume

import (
	"path/filepath"

	corev1 "k8s.io/api/core/v1"
)

// Path returns where an emptyDir or a hostPath of the pod is on this machine.
func (m *Manager) Path(pod *corev1.Pod, v *corev1.Volume) string { return m.path(pod, v) }

// NotePath returns the place for a small file about a volume. It is outside the volume, and is removed with it.
func (m *Manager) NotePath(pod *corev1.Pod, v *corev1.Volume) string {
	return filepath.Join(m.diskDir(string(pod.UID)), "."+v.Name+".note") // no volume's name begins with a dot
}
