package main

import (
	"slices"
)

// gate is what must pass before one step: a commit, a merge, the end of a task, or a release.
type gate struct {
	tiers []tier
	// strict gates fail if a test lacks something that it needs.
	strict bool
	// resumable gates record each tier that has passed on a commit, and do not run it again.
	resumable bool
	// release gates also fail if the simulation is skipped for the version of Go.
	release bool
}

var gates = map[string]gate{
	"quick":   {tiers: quick},
	"ci":      {tiers: ci, strict: true},
	"all":     {tiers: everything, strict: true, resumable: true},
	"release": {tiers: slices.Concat(everything, soak()), strict: true, resumable: true, release: true},
}

// uncached is for tests whose result depends on more than Go's test cache sees: on programs that they build, or on the kernel.
const uncached = "-count=1"

// quick is `make test`: `go test -short ./...` in two lanes.
var quick = []tier{
	{"servers and tools", computing, []string{"-short", "./api/...", "./cluster/...", "./cmd/...", "./controllers/...", "./fsm/...", "./scripts/..."}},
	shortAgent,
}

var (
	shortAgent = tier{"agent", waitingA, []string{"-short", "./agent/..."}}
	lint       = tier{"lint", computing, []string{"scripts/lint"}}
	compat     = tier{"released names", computing, []string{"scripts/compat/run"}}
	consensus  = tier{"consensus under the race detector", computing, []string{"-race", skip(sequential), "./fsm/...", "./cluster/internal/...", "./cluster/port", "./cluster/storage", "./cluster/join", "./cluster/backup", "./cluster/pki/...", "./cluster/seal/..."}}
	// freshMachine is the first gate as a new contributor runs it. It may skip any test.
	freshMachine = tier{"short tests without root, git or downloads", busy, []string{uncached, "-short", "./..."}}
)

// ci is what .ci/run runs between `make test` and the demo. `make test` has the servers' stored formats.
var ci = []tier{
	lint,
	compat,
	consensus,
	{"short simulations under the race detector", computing, []string{"-race", "-short", skip(longSimulations), "./cluster"}},
	{"kept simulation seeds", busy, []string{uncached, "-run=^TestSimulation$", "./scripts/sim"}},
	{"core tests with real pods", waitingA, []string{uncached, only(coreEndToEndTests), "./scripts/tests/e2e"}},
	{"core tests with real servers", waitingB, []string{uncached, only(coreServerTests), "./cmd/shepherd"}},
	{"pods of earlier releases", waitingB, []string{uncached, only(earlierPodTests), "./agent/runtime"}},
}

// The core tests have caught faults of the product, or reproduce faults that only real processes showed.
// A test that catches one in a later gate belongs here.
var (
	coreServerTests = []string{
		"TestThreeServers", "TestRandomKills", "TestRollingUpgrade", "TestBackupRestore", // the product's promise
		"TestFullDisk",                            // writes hung while the followers' disks were full
		"TestAPIAddress",                          // a server that could not serve kept the VIP
		"TestAllServersMove",                      // a server could not take another's former address
		"TestRecover",                             // a recovery left two clusters that both took writes
		"TestTwoDamagedServersRepairEachOther",    // a server rejoined although it could repair in place
		"TestUnmountedDataDiskLosesNothing",       // a repair in the bare mount point lost acknowledged writes
		"TestServerThatMissedAReplacementVotes",   // two sound voters of three elected nobody
		"TestStorageQuotaFollowsTheSmallestVoter", // a large leader's state killed its followers
		"TestFlux",                                // Flux pruned the fields of others, and deleted a volume
		"TestGrantsEnforcePodSecurity",            // a developer's pod could read the administrator's key
	}
	coreEndToEndTests = []string{
		"TestPodsServe", "TestAgentRestart", "TestDrillKill", // the product's promise
		"TestNoFalseAlarm",                 // the last node to return from an outage was judged unreachable
		"TestSlowStreams",                  // a finished pod's output was cut off
		"TestMovesFailNoRequest",           // a moved pod stopped before it had left its Services
		"TestManyExecs",                    // concurrent commands in one pod failed
		"TestEvictionByTheMemoryOfTheHost", // one pod's emptyDir got another pod killed
		"TestShortOutageCostsNothing",      // a copy on an empty hostPath replaced the original
		"TestNoSiteIsExposed",              // a broken certificate turned HTTPS into HTTP
	}
)

// earlierPodTests take over the shims and records of earlier releases.
var earlierPodTests = []string{"TestUpgrade"}

// everything is `make test-all`. It has every test of the earlier gates.
var everything = []tier{
	lint,
	compat,
	{"API and controllers with the mutation detector", computing, []string{"-tags=grpcnotrace,shepherddebug", "./api/...", "./controllers/..."}},
	{"state machine, storage and sheepctl", computing, []string{"./fsm/...", "./cluster/backup/...", "./cluster/internal/...", "./cluster/join/...", "./cluster/pki/...", "./cluster/port/...",
		"./cluster/seal/...", "./cluster/server/...", "./cluster/storage/...", "./cmd/sheepctl/..."}},
	{"same responses as Kubernetes", computing, []string{"./scripts/tests/parity"}},
	{"deterministic simulation", computing, []string{uncached, "./scripts/sim/..."}},
	{"histories of the simulated API", computing, []string{"./scripts/histories"}},
	{"model of replicated volumes", computing, []string{"./agent/internal/replicas/drbdsim"}},
	consensus,
	{"controllers under the race detector", computing, []string{"-race", skip(sequential), "./controllers", "./controllers/internal/autoscaler", "./controllers/internal/issuer/...", "./controllers/internal/runner", "./controllers/internal/nodefailure"}},
	{"simulations under the race detector", computing, []string{"-race", skip(longSimulations), "./cluster", "-sim.seeds=2"}},
	{"long simulations", computing, []string{only(longSimulations), "./cluster", "-sim.seeds=2"}},
	{"recipes and tools", computing, []string{uncached, "./scripts/recipes", "./scripts/tools/tiers", "./scripts/tools/mutate", "./scripts/demo", "./scripts/testenv"}},

	{"clients and real pods", waitingA, []string{uncached, skip(longEndToEndTests), "./scripts/tests/e2e/..."}},
	shortAgent,

	{"processes", waitingB, []string{uncached, "./cmd/shepherd/...", "./cmd/internal/...", "./scripts/benchmarks/...", "./scripts/daemons", "./scripts/internal/..."}},
	{"long tests with real pods", waitingB, []string{uncached, only(longEndToEndTests), "./scripts/tests/e2e/..."}},

	{"install and upgrade", busy, []string{uncached, "./scripts/tests/lifecycle"}},
	{"another kernel", busy, []string{uncached, "./scripts/tests/vm/...", "./scripts/containers"}},
	{"agent under the race detector", busy, []string{uncached, "-race", "./agent/...", "./scripts/machines/..."}},
	freshMachine,

	{"demo", alone, []string{"scripts/demo.sh"}},
}

// soakParts are the parts of scripts/soak.
var soakParts = []string{"simulation", "properties", "races", "servers", "pods", "ingress", "install", "kernels", "mutations", "fuzz", "demos"}

func soak() (tiers []tier) {
	for _, part := range soakParts {
		tiers = append(tiers, tier{"soak " + part, alone, []string{"scripts/soak", part}})
	}
	return tiers
}

// longEndToEndTests have clusters of their own, and mostly wait. They are chosen so that both waiting lanes end together.
var longEndToEndTests = []string{
	"TestCSI", "TestCSIWithoutControllerPublish", "TestDrillFaults", "TestExpelledWorker", "TestNodeThatCannotStartPods",
	"TestSingleWritersLeaveALostNode", "TestDrillOfSites", "TestMixedFaults", "TestNotifications", "TestVolumeBackupSchedule",
}

// The race detector makes a test five to ten times slower. The tests of the next two lists run
// without it in `make test-all`, and with it in `make soak`.

// sequential tests check a computation, in one goroutine or step by step.
var sequential = []string{
	"TestAnyOrderComesToTheSame", "TestIncrementalAndFullPlanningAgree", "TestChangeCostsTheSameAtEverySize",
	"TestTwinsAgree", "TestDamagedSnapshotIsRefused",
	"TestEveryByteIsGuarded", "TestDamagedLog", "TestLogCacheAgreesWithItsLog", "TestBoundedLogAgreesWithItsStore",
	"TestBackupDamage", "TestBackupOfAnEarlierBuild", "TestOldPassphraseFileOpensOldAndNewBackups",
}

// longSimulations each have a shorter one of the same mechanism under the race detector.
var longSimulations = []string{
	"TestFaultsOfFive",                   // TestFaults
	"TestCatchUpOnSlowLink",              // TestLaggardCatchesUpInOneTransfer
	"TestSlowDisksEverywhere",            // TestSlowDisksEverywhereAreNoReasonToGiveUp
	"TestFullDisk",                       // TestTermsPassWhileDiskIsFull
	"TestRemovedServerIsQuiet",           // TestGrowAndShrinkUnderWrites
	"TestClusterTimeFollowsTheVoters",    // TestOneWrongClockDoesNotMoveClusterTime
	"TestOneWayPartitionsKillNoLiveNode", // TestNodeThatDiesWithTheLeaderIsFoundInTheSameTime
}
