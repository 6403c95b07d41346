// Package scheduling binds pending pods to nodes. Package scheduler has the rules for choosing a node;
// this one has the queue, the volume filters and the commands.
//
// A pass scores all nodes and handles up to 1,024 pods. Preemption reads the pods of its candidate
// nodes. Unschedulable pods are retried at each tick, and at each change that can free capacity. Attach
// limits are counted only for chosen nodes, until eight of those were full.
//
// A bind requires the revision of its node's resize mark, which each resize there changes
// (resource.NoResize). A precondition on each pod of the node would be large, and would conflict with
// status reports.
//
// A pod and its new claim get their node in one command, so no other pod can take the capacity in
// between. That command also binds the claim to an existing volume. Other pods of the claim follow in
// the next pass. The agent waits for a new volume; external provisioners read the usual selected-node
// annotation. With a CSI provisioner, the node is only nominated until the volume exists, because the
// driver may reject it and a binding is final. Such pods are booked again in each pass that places others.
//
// A pod with a replicated volume can run only beside a copy, so it may displace other pods (displace.go). A displaced
// pod of a Deployment stays until its replacement is available, with two exceptions:
//
//   - The replacement may be waiting for the very pod that needs the space. So the displaced pod is deleted once its
//     move is 20 s old, and the replacement or another replica has run elsewhere for 20 s, or has crashed there.
//   - During a rollout no extra pod can start, so the displaced pod is deleted after a wait of 45 s for the rollout.
//
// Both waits begin again under a new leader.
package scheduling
