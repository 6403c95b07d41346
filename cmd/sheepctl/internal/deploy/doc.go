// Package deploy holds the commands that create, change, upgrade and restore a cluster over the user's ssh.
// They keep no local state: each run inspects the machines, takes the cluster's lease, does what is missing, and
// updates the cluster's description. On a machine, `shepherd install` does the work.
//
// Each command is a package. No command imports another, and no shared package imports a command:
//
//	up        installs what is missing, and changes settings
//	upgrade   replaces the programs, one service at a time
//	reboot    drains and reboots, one machine at a time
//	remove    takes a machine out, with or without a successor
//	restore   rebuilds a cluster from a backup
//
// What several commands do is below them. Each package imports only those that follow it here:
//
//	internal/transfer    gives an old node's data, images and labels to its successor
//	internal/install     checks, installs and joins missing services
//	internal/drain       evicts a node's pods, and deletes the node
//	internal/access      the VIP, the kubeconfig and the sites, through which clients reach the cluster
//	internal/replicated  DRBD on the machines, and the copies of replicated volumes
//	internal/restart     the order of restarts, and the wait for health
//	session              the path that all commands take: session/frame.go
//	clusterfile          the cluster as the user describes it
//	internal/machine     one machine: its services, its files, and the API through it
//	internal/objects     questions about pods, nodes and volumes, without I/O
//	internal/dialogue    plans, warnings and progress
//
// Only tests import internal/deploytest, which has their shared fixtures.
package deploy
