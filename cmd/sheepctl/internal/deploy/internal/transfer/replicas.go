package transfer

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/machine"
)

// LostVolume is a replicated volume of the backup of which a replaced machine has lost a copy.
type LostVolume struct {
	Name  string
	Claim *corev1.PersistentVolumeClaim
	// Heirs follow the nodes that have lost their copies, the primary's first.
	Heirs []*machine.Service
	// Survivor is the node whose copy may be left. Only the operator can weigh that against the backup.
	Survivor string
}

func (v LostVolume) String() string { return v.Claim.Namespace + "/" + v.Claim.Name }

func (v LostVolume) Choice() string {
	return fmt.Sprintf("has one copy left, which may be outdated. Accept it with `sheepctl volume promote %s --node %s`, "+
		"or run `sheepctl backup restore-volume %[1]s --replace`", v, v.Survivor)
}
