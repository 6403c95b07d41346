// Package claimdata decides where a claim's newest data is. It is pure, and every restore and replacement asks it.
//
// A claim changes its volume in a move, a conversion and a restore, so a volume's name in a backup proves nothing.
// The evidence is in volumemove.Directory: it comes from the nodes' disks, and from the PersistentVolumes.
//
// Only a recorded switch orders two copies. The switches from the claim's volume form its chain (chain.go), and any
// other copy is a fork. A clock can make a fork a reason to ask, but never makes it the answer.
//
// # Evidence
//
// Each node keeps a label for each local volume and each replicated copy. The label has the claim, what filled the
// directory, when pods used it, and where the claim has gone. The label of an erased original stays.
// `cluster restore` reads the labels on the listed machines, and asks the agents of the others.
// `backup restore-namespace` and `cluster replace` read the PersistentVolumes, and ask the agents.
//
// # Decisions
//
// The claim gets the last copy of its chain if no fork was used after that copy. The plan names the forks.
// The claim gets its backup if no copy is newer than the backup, and no trace leads to such a copy.
//
// The pods wait for an operator in each of these cases:
//
//   - A fork may have later writes, or a volume that was taken for lost is back.
//   - Another restore has made a later backup of the claim, and no copy of the chain has served in that cluster.
//   - `cluster restore` undoes a later claim with the same name, and a node has its directory.
//   - Only the original of a move is left, and it is newer than the backup.
//   - A trace leads to a node that does not respond. The record of a handover is such a trace (heirs.go).
//   - A node lacks the disk of its local-volumes, which may have the data.
//   - An earlier release has left copies whose order is not recorded.
//
// # While the pods wait
//
// The claim's volume has a volumemove.Wait with the candidates. The claim may have a new volume without a directory.
// Its own volume is then retained, and is one of the candidates.
// No other restore fills the claim until an operator chooses. A repeated restore ends the wait only if it sees the
// disks and nodes that were missing, and recorded switches order all candidates. A candidate that the repeated
// restore no longer sees keeps the pods waiting (repeat.go).
//
// A restore without SSH reads no labels, so the pods of every claim that has left its volume wait. The finding then
// names the latest directory that the old volume's node knows.
package claimdata
