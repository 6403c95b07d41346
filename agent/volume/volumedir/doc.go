// Package volumedir decides whether a directory has the last writes of a local volume. It never looks at the
// volume's files. Four things tell directories apart:
//
//   - The record says which directory is the volume, and since when. The cluster keeps it, where no disk can hide
//     it. It changes before a pod starts, every hour while pods run, and after the last pod has ended.
//   - The stamp is the same record in an extended attribute of the directory. It is written first. A cloned disk
//     has the directory's ID, but its stamp falls behind. A restored cluster has a record that is behind the stamp.
//   - The seal is a modification time that the directory gets when its last pod has ended. Each use has another.
//     cp -a, tar and rsync -a read that time before the files, and keep it. So a copy has the seal only if it
//     began after the last write, however often it was copied since. The copy may still be incomplete.
//   - The node's [Notes] have the end of the last use, which the cluster may not have learned, and a refusal.
//
// A birth time could not replace the seal: it would pass an early archive that was unpacked late, and refuse a disk
// that was formatted early.
//
// [Facts] has the decisions, which are pure. [Dir] reads and writes a directory.
//
// The agent judges a directory before each pod starts, and every 10 seconds. It writes the record into the
// PersistentVolume's annotation shepherd.io/volume-directory, and the state into shepherd.io/volume-state. Admission
// policies and webhooks do not apply to those writes. These are the states:
//
//	Created   the directory that pods last used, also after a power cut
//	Created   a sealed copy of a Created volume that was in place when the agent started; it becomes the recorded one
//	Created   the directory of a volume without a record, as after an upgrade or a copy to another node; likewise
//	Missing   no directory, or another one that is empty
//	Diverged  any other copy, such as one that arrives while the agent runs
//	Diverged  a hidden original, the original of a move, or a clone or snapshot from before the last pod's end
//	Diverged  the same directory on a disk with another serial number after a power cut, because a clone looks the same
//
// A clone with the same serial number, or with none, looks like a snapshot. A snapshot is noticed only if it is older
// than the record, which also changes when the agent stops.
package volumedir
