// Package nsrestore is `sheepctl backup restore-namespace`. It creates the objects of a backup through the API,
// so admission applies, and has the servers fill new volumes for the claims.
//
//	choose.go    which backup, and resume.go whether that of an unfinished restore
//	laststate.go the state that the servers have kept at a deletion, which comes before any backup
//	saved.go     its objects, and needs.go those that come with --only
//	manifest.go  which of them come back, and in what form; tasks.go finds those that would run again
//	plan.go      what to do with each object; it is pure
//	claims.go    the facts about a claim, and its step; decide.go has the table between them
//	catalog.go   which backup of its volume
//	members.go   the claims of a set, which must fit each other
//	images.go    the imported images, with their plan
//	doubts.go    when the user must choose the data; ages.go says which parts are of different times
//	restore.go   the order of the steps, which are in objects.go, services.go, volumes.go and evidence.go
//
// A plan holds only what the cluster lacks, so a repeated command continues an interrupted one.
//
// # When the user must choose
//
// The newest backup is often from after the mistake. So a command without a time or a backup refuses in these cases:
//
//   - The namespace or a claim was created again.
//   - All workloads were deleted too long before the namespace to be in its last state, and a backup has them.
//   - A claim would get its old volume, and that of a later claim with its name is still kept.
//   - A claim's backup has shrunk to almost nothing, or the claims of a pod would get data of different instants.
//   - The newest backups of a set's members were saved apart, and earlier backups have a common instant.
//   - The newest backup lacks a claim of a StatefulSet, or was made during an unfinished restore.
//   - A newer backup without a UID may be of the claim, or of a later claim with its name. The message offers both.
//   - An earlier restore is unfinished, and a later backup has something that was lost since. With --overwrite, any
//     later backup is enough. Without such a backup, the command continues the unfinished restore.
//
// # Retained volumes
//
// A claim whose volume was retained, or is still kept after its deletion, gets its last volume back, also after a move.
// If the user asks for an earlier state that has a backup, the claim gets a new volume instead. That volume has the
// same reclaim policy, and is then the last one. deleted.go finds the kept volumes that a plan leaves out.
// The pods wait for a choice if all that is left is a Diverged volume, the original of a move that is newer than the
// backup, a volume that an earlier restore has set aside, or two volumes in no recorded order.
//
// # Tasks
//
// A custom object is skipped like a Job if its status shows a task, such as the phase Completed or the condition
// Succeeded. An object that owns a Deployment, ReplicaSet, StatefulSet, DaemonSet or CronJob is no task.
package nsrestore
