package wire

import corev1 "k8s.io/api/core/v1"

// ConditionPodPaths is on a Node whose probes to the pods of other nodes keep failing. Its message is a
// lbstatus.Report, with a PathState for each of those nodes.
const ConditionPodPaths corev1.NodeConditionType = "PodPathsWork"

// PathState says how the path to another node's pods fails.
type PathState string

// The ways in which a path fails.
const (
	PathLosesLargePackets PathState = "loses large packets"
	PathLosesAllPackets   PathState = "loses all packets"
)

// FailedPath returns the state of a path that loses packets of the full size.
func FailedPath(smallOnesArrive bool) PathState {
	if smallOnesArrive {
		return PathLosesLargePackets
	}
	return PathLosesAllPackets
}
