// Package operation names the Lease that `sheepctl cluster` holds while it changes machines.
//
// Its renewTime is by a server's clock. A killed command, or a restored backup, leaves it behind, expired.
package operation

const (
	// Namespace and LeaseName locate the Lease.
	Namespace = "kube-system"
	LeaseName = "shepherd-cluster-operation"
	// Annotation has the name of the subcommand, such as up or upgrade.
	Annotation = "shepherd.io/operation"
)

// Remove takes a machine out of the cluster.
const Remove = "remove"

// These operations restart every machine.
const (
	Upgrade = "upgrade"
	Reboot  = "reboot"
)

// LabelDrill is on the objects that a drill makes, and has the ID of its run. The write probes of `cluster up` have it
// too. The history and the lists of changes leave such objects out.
const LabelDrill = "drill.shepherd-project.github.io/run"
