// Package attachdetach decides which nodes may mount a CSI volume. It writes VolumeAttachments, mount
// grants for drivers without attachments, and the attached volumes in each Node's status.
//
// The unit of planning is a driver's volume handle, with all its PersistentVolumes. These rules
// prevent two writers; cmd/docs/storage.md has the resulting behaviour and its limits.
//
//   - A single-node volume gets an attachment only while it has none, not even a terminating one
//     (csiVolume.reconcile).
//   - An agent reports a volume in its Node before it reads the attachment, and a detach requires
//     the Node's revision. So either the detach conflicts, or the agent sees it (csiVolume.detach).
//   - If all users are fenced, the same report has their UIDs and leases. Only the agent knows
//     whether a force deleted pod still runs. The report outlives pods and leaders
//     (csiVolume.writersOn).
//   - Heartbeat ages are collected after the view that shows those pods as deleted. They are
//     requested only for such a volume, and a deadline ends the wait (csiVolume.haveAges).
//   - Fencing moves a volume only if its detach cuts off the node. The evidence is the
//     external-attacher's finalizer (csiVolume.accessBy).
//   - Nor does the deletion of a Node move any other single-node volume, unless the Node had the
//     out-of-service taint (csiVolume.outlivesNode).
//   - Without attachments, a grant on all PersistentVolumes of the handle takes their place. One
//     command writes them all, so two grants conflict (csiVolume.grant).
//   - A volume is Released to its provisioner only when no node has it (RemainingNode).
//   - A Node from a backup is no evidence until the restore is confirmed (confirmed).
//
// TestAttachNeverHasTwoWriters checks safety and liveness with model agents, partitions and delayed
// commands. The tests of CSI scheduling and provisioning are here too: they share that fixture.
package attachdetach
