// Package volumes is the servers' part in volume backups. The leader gives nodes tasks, records their
// results and removes old backups; every server relays between restic on the nodes and the target.
//
//	1  plan.go      due            the leader finds claims that are due, and groups those that pods share
//	2  leader.go    start          it creates their repositories, and commits a task with a one-time password
//	3  relay.go     serveRelay     the node's restic appends to those repositories through any server
//	4  result.go    record         the leader reads the snapshots back, and writes them into the catalog
//	5  maintain.go  maintain       it checks the repository, reads a rotating part of its data, and only then removes old backups
//
// The members of a set get their tasks together (batch.go), and their nodes agree on one instant (meeting.go).
//
// Nodes watch their tasks, and sheepctl the status (watch.go).
//
// A request for one claim (now.go) only makes that claim due.
//
// The claims of an S3 server that is a pod of this cluster are left out (inside.go).
//
// A restore (restore.go) creates a volume and a task that fills it. The claim is bound when that is done.
//
// A repository belongs to one claim, target, passphrase and restore epoch. If one of them changes, a
// new repository begins, and the old one goes with its last backup.
//
// # Members that are saved apart
//
// If a set cannot get one instant, its nodes pause in turn, and each member gets a consistent backup of its own.
// The leader and the nodes (agent/volume/volumetask/cut.go) give up the common instant in these cases:
//
//   - The last pass of one node's members would take longer than volumebackup.MaxCutPause, which is 1 s.
//   - Paused members have waited for the others for 0.5 s, or for half of their pause limit, in each of 3 rounds.
//   - A node is late: by 30 minutes for its first copy or its upload, or by 1 minute for a later step.
//   - A node is busy with another backup for the schedule's interval, but at least 5 minutes and at most 1 hour.
//   - The members are on more than 16 nodes.
//   - A node is down, a member's backup has failed, or a node refuses a member's volume.
//   - A member has a replicated volume, whose backup pauses no pod.
//   - A server or one of the agents is too old for the protocol.
//
// Each node ends its pause by its own timer, so the loss of the leader or of another node leaves no pod paused.
package volumes
