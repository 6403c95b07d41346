package main

// criterion is a guarantee of the product, with the tests that prove it. `make test` or
// `make test-all` fails if one of them does not run and pass.
type criterion struct {
	number int
	tests  []string // as testResults names them
	soak   []string // what scripts/soak runs for longer
}

// criteria come from failures that have hurt the operators of other control planes.
// The missing numbers belong to guarantees about pods and networks.
var criteria = []criterion{
	// If the leader's disk hangs, another server leads, and writes go on within 5 s. A
	// follower whose disk hung for 30 s has all entries again within 10 s, under the same
	// leader.
	{number: 1, tests: []string{
		"cluster.TestLeaderWithHangingDiskGivesUp",
		"cluster.TestStalledFollowerCatchesUp",
	}},
	// If a partition interrupts a transfer of leadership, no leader stays that refuses writes:
	// a write is accepted within 5 s after the partition ends.
	{number: 2, tests: []string{
		"cluster.TestTransferUnderPartition",
	}, soak: []string{
		"TestTransferUnderPartition", // 1,000 cycles
	}},
	// What was planned in one term is never applied in another, however fast leadership moves.
	{number: 3, tests: []string{
		"cluster.TestFlappingLeadershipAppliesNothingOfAnOldTerm",
		"controllers.TestStaleTermIsRefused",
		"scripts/sim.TestSimulation",
	}},
	// A server of another cluster is refused, whichever side calls. One server of three never
	// makes itself the leader.
	{number: 4, tests: []string{
		"cluster/port.TestPortChecksRoles",
		"cluster/port.TestDialerKnowsServers",
		"cluster.TestOneFollowerAloneDoesNotElect",
		"cluster.TestMinorityDoesNotElect",
		"cmd/shepherd.TestRefusals",
	}},
	// Without a leader the status names the members, whose votes are missing and what to do.
	{number: 5, tests: []string{
		"scripts/tests/e2e.TestStatusWithoutLeader",
		"cmd/shepherd.TestRecover",
	}},
	// One command recovers a cluster that lost its majority, in less than 60 s. It says what
	// the last index is and what may be lost. The other servers return with their data as it
	// is.
	{number: 6, tests: []string{
		"cmd/shepherd.TestRecover",
	}},
	// One file and one passphrase bring the cluster back on blank machines, with every Secret
	// legible.
	{number: 7, tests: []string{
		"cmd/shepherd.TestBackupRestore",
		"cluster/backup.TestBackupHoldsEverything",
	}},
	// After a restore each revision is higher than all before, and a watch from before is told
	// that its revision is gone.
	{number: 8, tests: []string{
		"fsm.TestRebase",
		"cluster/backup.TestRestoreTwice",
		"cmd/shepherd.TestBackupRestore",
	}},
	// A client that moves between replicas is never shown an older revision than before; a
	// revision from the future is waited for, but not for long.
	{number: 9, tests: []string{
		"scripts/histories.TestSimulatedHistories",
		"cmd/shepherd.TestHistoriesOfProcesses",
		"api.TestListRevisions",
		"api.TestWatchFromTheFuture",
	}},
	// Whichever servers are killed, two with the same index have the same hash. A replica
	// whose hash differs says so and stops serving.
	{number: 10, tests: []string{
		"cluster.TestFaults",
		"cluster.TestReplicaThatDiffersStops",
		"fsm.TestTwinsAgree",
		"cmd/shepherd.TestRandomKills",
	}, soak: []string{
		"TestRandomKills", // 1,000 kills
	}},
	// If the leader's disk is full leadership moves, what cannot be written is refused with
	// the reason, and with space again the server works, restarted or not. The only server
	// waits for space, and does not fill its log with that.
	{number: 11, tests: []string{
		"cluster.TestFullDisk",
		"cluster.TestOnlyServerWithFullDisk",
		"cmd/shepherd.TestFullDisk",
	}},
	// However much is written, log, file and memory stay bounded, and writes stay as fast as
	// before.
	{number: 12, tests: []string{
		"cluster.TestLogOfLargeEntriesStaysSmall",
		"cluster/storage.TestLogCacheIsBoundedInBytes",
		"cluster/storage.TestCompactionComesInPieces",
		"fsm.TestOutcomeTableIsBoundedInBytes",
	}, soak: []string{
		"BenchmarkBurst", // a million writes
	}},
	// If every write to a disk takes 100 ms, everything is slow, but no server ends.
	{number: 13, tests: []string{
		"cluster.TestSlowDisksEverywhere",
		"cluster.TestSlowDisksEverywhereAreNoReasonToGiveUp",
	}},
	// A follower that is behind the start of the log catches up by one snapshot while writes
	// go on.
	{number: 14, tests: []string{
		"cluster.TestLaggardCatchesUpInOneTransfer",
		"cluster/storage.TestLogIsKeptWhileASnapshotIsSent",
		"cmd/shepherd.TestLaggingFollowerTakesOneSnapshot",
	}},
	// A server that lost its disk joins again by one command, without a change of leader.
	// Three join at once. A joiner that never comes is forgotten.
	{number: 15, tests: []string{
		"cmd/shepherd.TestRebuildAndMove",
		"cluster.TestRebuiltServerTakesItsPlace",
		"cluster.TestGrowAndShrinkUnderWrites",
		"cluster.TestDeadMembersExpire",
	}},
	// A server that comes back at another address needs nobody's help.
	{number: 16, tests: []string{
		"cmd/shepherd.TestRebuildAndMove",
	}},
	// In two years without a restart nothing expires.
	{number: 17, tests: []string{
		"cluster/join.TestTwoYearsWithoutARestart",
		"cluster/join.TestTheCAOutlivesItsCertificate",
	}},
	// No server proposes a command that another member cannot apply. A build that is too old
	// for the data refuses to start and says why.
	{number: 18, tests: []string{
		"cluster.TestNewerServerLeads",
		"cluster.TestOldJoinerIsRefused",
		"cmd/shepherd.TestRollingUpgrade",
	}},
	// A node that dies together with the leader is noticed as soon as one that dies alone.
	{number: 19, tests: []string{
		"cluster.TestNodeThatDiesWithTheLeaderIsFoundInTheSameTime",
		"scripts/tests/e2e.TestWorkerLoss",
	}},
	// If the packets to an agent's server vanish, its heartbeats go elsewhere within 5 s, and
	// its Node stays Ready.
	{number: 20, tests: []string{
		"agent/upstream.TestMovesOffASilentServer",
		"agent/internal/heartbeat.TestHeartbeatFailsOver",
	}},
	// A clock that jumps by a day, on any machine and either way, makes no node NotReady and
	// no election.
	{number: 23, tests: []string{
		"cluster.TestClockJumpsElectNobodyAndKillNoNode",
		"cluster.TestOneWrongClockDoesNotMoveClusterTime",
		"cluster.TestClusterTimeFollowsTheVoters",
		"controllers/internal/nodelifecycle.TestStepsDoNotMoveEvictions",
	}},
	// If agents lose their server together with the leader, they make at most three times as
	// many requests as before, and are calm again within 30 s.
	{number: 24, tests: []string{
		"scripts/benchmarks/agents.TestAgentsThroughTheLossOfALeader",
		"agent/upstream.TestSpreadGrowsWithTheCluster",
	}},
	// Wherever one server has working links to a majority, writes succeed, every watch
	// delivers or ends, and a new pod runs within 5 s. A server that cannot serve is unready
	// within 3 s, and an ordinary election makes none unready.
	{number: 25, tests: []string{
		"scripts/histories.TestEveryPartitionOfThree",
		"scripts/histories.TestPartialConnectivity",
		"scripts/histories.TestElectionsTripNoServer",
		"scripts/tests/e2e.TestBrokenServerLinks",
		"cmd/shepherd.TestAPIAddress",
	}},
	// A corrupt file stays on its server, which repairs it. No acknowledged write is lost
	// while one sound copy exists.
	{number: 26, tests: []string{
		"cluster/storage.TestEveryByteIsGuarded",
		"cmd/shepherd.TestDamagedEntryDoesNotSpread",
		"cmd/shepherd.TestTwoDamagedServersRepairEachOther",
		"cmd/shepherd.TestStoppedServerIsRepaired",
		"cmd/shepherd.TestRunningServersAreRepaired",
	}},
}
