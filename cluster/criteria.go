// Package cluster and what is built on it keep the promises below. Each one comes from
// a failure that has hurt people who ran such control planes. Numbers that are missing
// belong to promises about pods and networks.
//
// Each promise names the tests that prove it. scripts/tiers reads them here, and
// `make test` or `make test-all` fails if one of them does not run and pass. Longer
// runs, by scripts/soak, have names that follow "soak:".
//
// # Criteria
//
//  1. If the leader's disk hangs, another server leads, and writes go on within
//     5 s. A follower whose disk hung for 30 s has all entries again within 10 s,
//     under the same leader.
//     cluster.TestLeaderWithHangingDiskGivesUp
//     cluster.TestStalledFollowerCatchesUp
//  2. If a partition interrupts a transfer of leadership, no leader stays that
//     refuses writes: a write is accepted within 5 s after the partition ends.
//     cluster.TestTransferUnderPartition, 1,000 cycles by soak:TestTransferUnderPartition
//  3. What was planned in one term is never applied in another, however fast
//     leadership moves.
//     cluster.TestFlappingLeadershipAppliesNothingOfAnOldTerm
//     controllers.TestStaleTermIsRefused
//     scripts/histories.TestControllersUnderFaults
//  4. A server of another cluster is refused, whichever side calls. One server of
//     three never makes itself the leader.
//     cluster/port.TestPortChecksRoles
//     cluster/port.TestDialerKnowsServers
//     cluster.TestOneFollowerAloneDoesNotElect
//     cluster.TestMinorityDoesNotElect
//     cmd/shepherd.TestRefusals
//  5. Without a leader the status names the members, whose votes are missing and
//     what to do.
//     scripts/e2e.TestStatusWithoutLeader
//     cmd/shepherd.TestRecover
//  6. One command recovers a cluster that lost its majority, in less than 60 s. It
//     says what the last index is and what may be lost. The other servers return
//     with their data as it is.
//     cmd/shepherd.TestRecover
//  7. One file and one passphrase bring the cluster back on blank machines, with
//     every Secret legible.
//     cmd/shepherd.TestBackupRestore
//     cluster/backup.TestBackupHoldsEverything
//  8. After a restore each revision is higher than all before, and a watch from
//     before is told that its revision is gone.
//     fsm.TestRebase
//     cluster/backup.TestRestoreTwice
//     cmd/shepherd.TestBackupRestore
//  9. A client that moves between replicas is never shown an older revision than
//     before; a revision from the future is waited for, but not for long.
//     scripts/histories.TestSimulatedHistories
//     cmd/shepherd.TestHistoriesOfProcesses
//     api.TestListRevisions
//     api.TestWatchFromTheFuture
//  10. Whichever servers are killed, two with the same index have the same hash. A
//     replica whose hash differs says so and stops serving.
//     cluster.TestFaults
//     cluster.TestReplicaThatDiffersStops
//     fsm.TestTwinsAgree
//     cmd/shepherd.TestRandomKills, 1,000 kills by soak:TestRandomKills
//  11. If the leader's disk is full leadership moves, what cannot be written is
//     refused with the reason, and with space again the server works, restarted
//     or not. The only server waits for space, and does not fill its log with that.
//     cluster.TestFullDisk
//     cluster.TestOnlyServerWithFullDisk
//     cmd/shepherd.TestFullDisk
//  12. However much is written, log, file and memory stay bounded, and writes stay
//     as fast as before.
//     cluster.TestLogOfLargeEntriesStaysSmall
//     cluster/storage.TestLogCacheIsBoundedInBytes
//     cluster/storage.TestCompactionComesInPieces
//     fsm.TestOutcomeTableIsBoundedInBytes, a million writes by soak:BenchmarkBurst
//  13. If every write to a disk takes 100 ms, everything is slow, but no server
//     ends.
//     cluster.TestSlowDisksEverywhere
//     cluster.TestSlowDisksEverywhereAreNoReasonToGiveUp
//  14. A follower that is behind the start of the log catches up by one snapshot
//     while writes go on.
//     cluster.TestLaggardCatchesUpInOneTransfer
//     cluster/storage.TestLogIsKeptWhileASnapshotIsSent
//     cmd/shepherd.TestLaggingFollowerTakesOneSnapshot
//  15. A server that lost its disk joins again by one command, without a change of
//     leader. Three join at once. A joiner that never comes is forgotten.
//     cmd/shepherd.TestRebuildAndMove
//     cluster.TestRebuiltServerTakesItsPlace
//     cluster.TestGrowAndShrinkUnderWrites
//     cluster.TestDeadMembersExpire
//  16. A server that comes back at another address needs nobody's help.
//     cmd/shepherd.TestRebuildAndMove
//  17. In two years without a restart nothing expires.
//     cluster/join.TestTwoYearsWithoutARestart
//     cluster/join.TestTheCAOutlivesItsCertificate
//  18. No server proposes a command that another member cannot apply. A build that
//     is too old for the data refuses to start and says why.
//     cluster.TestNewerServerLeads
//     cluster.TestOldJoinerIsRefused
//     cmd/shepherd.TestRollingUpgrade
//  19. A node that dies together with the leader is noticed as soon as one that
//     dies alone.
//     cluster.TestNodeThatDiesWithTheLeaderIsFoundInTheSameTime
//     scripts/e2e.TestWorkerLoss
//  20. If the packets to an agent's server vanish, its heartbeats go elsewhere
//     within 5 s, and its Node stays Ready.
//     agent/upstream.TestMovesOffASilentServer
//     agent.TestHeartbeatFailsOver
//  23. A clock that jumps by a day, on any machine and either way, makes no node
//     NotReady and no election.
//     cluster.TestClockJumpsElectNobodyAndKillNoNode
//     cluster.TestOneWrongClockDoesNotMoveClusterTime
//     cluster.TestClusterTimeFollowsTheVoters
//     controllers.TestStepsDoNotMoveEvictions
//  24. If agents lose their server together with the leader, they make at most three
//     times as many requests as before, and are calm again within 30 s.
//     scripts/agents.TestAgentsThroughTheLossOfALeader
//     agent/upstream.TestSpreadGrowsWithTheCluster
//  25. Wherever one server has working links to a majority, writes succeed, every watch
//     delivers or ends, and a new pod runs within 5 s. A server that cannot serve is
//     unready within 3 s, and an ordinary election makes none unready.
//     scripts/histories.TestEveryPartitionOfThree
//     scripts/histories.TestPartialConnectivity
//     scripts/histories.TestElectionsTripNoServer
//     scripts/e2e.TestBrokenServerLinks
//     cmd/shepherd.TestAPIAddress
//  26. A corrupt file stays on its server, which repairs it. No acknowledged write
//     is lost while one sound copy exists.
//     cluster/storage.TestEveryByteIsGuarded
//     cmd/shepherd.TestDamagedEntryDoesNotSpread
//     cmd/shepherd.TestTwoDamagedServersRepairEachOther
//     cmd/shepherd.TestStoppedServerIsRepaired
//     cmd/shepherd.TestRunningServersAreRepaired
package cluster
