// Package nodelifecycle allocates pod CIDRs, marks nodes without heartbeats as NotReady, taints them,
// evicts their pods, and renews node Leases. Each tick checks all nodes, but reads pods only on lost
// or tainted ones.
//
// Heartbeats are not in the log. Each pass gathers their ages from a quorum, and without one it marks
// no node as lost. So a new leader knows immediately which nodes are alive. The eviction delays follow
// from the Nodes and those ages alone (grace.go), so a new leader continues the same schedule.
//
// A pod that must not run twice stays Terminating on a lost node, because it may still run (waiting.go).
// It also blocks the deletion of its namespace, until the node returns, its fencing lease expires
// (fencing.go), or an operator marks the node as out of service. DaemonSet pods are not evicted, nor are pods
// with data in a hostPath. Single writers wait no longer once they provably cannot write (singlewriter.go).
package nodelifecycle
