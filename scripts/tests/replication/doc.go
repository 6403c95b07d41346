// Package replication model checks the arbitration of a volume with two DRBD 8.4 copies. It has only tests,
// and no program uses the protocol.
//
// protocol_test.go is what each node's agent decides, kernel_test.go what DRBD and the disks do, and
// search_test.go visits every state that they can reach. Faults are unlimited in number and order: broken
// links, failed and wiped disks, power cuts, restarted agents, late commands, wrong verdicts, and restores
// of the cluster.
//
// The model assumes what it cannot check:
//
//   - A completed write is durable. Loop files need the attribute S for that.
//   - DRBD's bitmap and activity log cover every block in which the copies differ.
//   - The disk of the only complete copy does not fail during a write.
//   - When a write reaches one disk only, DRBD marks that copy as newer before both machines lose their
//     power. It does so some milliseconds after the acknowledgement; TestAssumptionOfTheMark shows the loss.
//   - A held volume does not stop the servers. Its dirty pages can throttle all writes of its machine, except
//     those of a process with PR_SET_IO_FLUSHER.
//   - A command of an agent that has died ends before the next agent looks at the kernel.
package replication
