package findings

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
)

// Cache memoizes the simulated loss of each node, which is most of the work of Judge and does not depend on
// the time. It holds one result. The zero value is ready for use, and it is not safe for concurrent use.
type Cache struct {
	forecast *lossForecast
}

// lossInput is all that a lossForecast depends on.
type lossInput struct {
	up, down    []*corev1.Node
	pods        []*corev1.Pod
	volumes     []*corev1.PersistentVolume
	controllers []*Controller
}

func (in lossInput) equal(other lossInput) bool {
	return slices.Equal(in.up, other.up) &&
		slices.Equal(in.down, other.down) &&
		slices.Equal(in.pods, other.pods) &&
		slices.Equal(in.volumes, other.volumes) &&
		slices.Equal(in.controllers, other.controllers)
}
