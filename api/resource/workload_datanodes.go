package resource

import (
	"encoding/json"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// AnnotationDataNodes on a workload is its DataNodes, as JSON. Its controller writes it, and it stays when a client
// leaves it out.
const AnnotationDataNodes = "shepherd.io/data-nodes"

// DataNodes has the node on which an only replica, or each pod of a StatefulSet, has last run with a hostPath that
// holds data. The key is DataNodeKey. The scheduler puts the pod's successor on that node.
type DataNodes map[string]string

// OnlyReplicaKey is the DataNodeKey of an only replica.
const OnlyReplicaKey = "replica"

// DataNodeKey is the same for a pod and its successors. In a StatefulSet it is the ordinal.
func DataNodeKey(pod *corev1.Pod) string {
	if InStatefulSet(pod) {
		return pod.Name[strings.LastIndexByte(pod.Name, '-')+1:]
	}
	return OnlyReplicaKey
}

// DataNodesOf returns a workload's record. One that cannot be read is empty, and its controller writes it again.
func DataNodesOf(workload metav1.Object) DataNodes {
	return ParseDataNodes(workload.GetAnnotations()[AnnotationDataNodes])
}

// ParseDataNodes is DataNodesOf for the annotation's value.
func ParseDataNodes(text string) (nodes DataNodes) {
	if text == "" || json.Unmarshal([]byte(text), &nodes) != nil {
		return nil
	}
	return nodes
}

// WriteTo makes this the record of a workload.
func (nodes DataNodes) WriteTo(workload metav1.Object) {
	if len(nodes) == 0 {
		delete(workload.GetAnnotations(), AnnotationDataNodes)
		return
	}
	if workload.GetAnnotations() == nil {
		workload.SetAnnotations(map[string]string{})
	}
	text, _ := json.Marshal(nodes) // strings always encode
	workload.GetAnnotations()[AnnotationDataNodes] = string(text)
}

// keepDataNodes is for updates that replace all annotations, as `kubectl replace` and `rollout undo` do.
func keepDataNodes[T metav1.Object](updated, old T) {
	if _, sent := updated.GetAnnotations()[AnnotationDataNodes]; !sent {
		DataNodesOf(old).WriteTo(updated)
	}
}
