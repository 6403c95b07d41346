package resource

import "github.com/shepherd-project/shepherd/fsm"

// NodeOfPod reads spec.nodeName of a stored pod without decoding it. A malformed pod has no node.
func NodeOfPod(o *fsm.Object) string {
	const podSpec, specNodeName = 2, 10
	value, err := objectField(o.Data, podSpec, specNodeName)
	if err != nil {
		return ""
	}
	return string(value)
}
