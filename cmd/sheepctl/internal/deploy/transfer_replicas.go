package deploy

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"
)

// lostVolume is a replicated volume of the backup of which a replaced machine has lost a copy.
type lostVolume struct {
	name  string
	claim *corev1.PersistentVolumeClaim
	// heirs follow the nodes that have lost their copies, the primary's first.
	heirs []*service
	// survivor is the node whose copy may be left. Only the operator can weigh that against the backup.
	survivor string
}

func (v lostVolume) String() string { return v.claim.Namespace + "/" + v.claim.Name }

func (v lostVolume) choice() string {
	return fmt.Sprintf("has one copy left, which may be outdated. Accept it with `sheepctl volume promote %s --node %s`, "+
		"or run `sheepctl backup restore-volume %[1]s --replace`", v, v.survivor)
}
