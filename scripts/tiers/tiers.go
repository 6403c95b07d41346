package main

import (
	"slices"
	"strings"
)

// tier is a set of packages that is tested in one go.
type tier struct {
	name string
	lane lane
	args []string // of go test, or a script
}

// uncached is for tests whose result depends on more than Go's test cache sees: on programs that they build, or on the kernel.
const uncached = "-count=1"

// first is what `make test` runs before each commit: every package that takes
// little, compiled once, and one cluster with real pods.
var first = []tier{
	{"1 API, planners, state machine", computing, []string{"-short", "./api/...", "./cmd/sheepctl", "./cmd/sheepctl/internal/failover", "./cmd/sheepctl/internal/survey", "./controllers/...", "./fsm/...",
		"./cluster/backup/...", "./cluster/internal/...", "./cluster/join", "./cluster/pki/...", "./cluster/port", "./cluster/seal/...", "./cluster/server/...", "./cluster/simnet", "./cluster/storage"}},

	{"6 containers", waitingA, []string{uncached, skip(longContainerTests), "./agent/runtime/...", "./agent/network/...", "./agent/dns/...",
		"./agent/volume", "./agent/tree", "./agent/internal/confine"}},

	// A few of these mount file systems. `make test-all` runs them all again, uncached.
	{"6 agent", waitingB, []string{"./agent/probe", "./agent/upstream", "./agent/internal/...", "./agent",
		"./agent/image/...", "./agent/listwatch", "./agent/remote"}},

	{"4 a cluster and its pods", busy, []string{uncached, "-run=^TestPodsServe$", "./scripts/e2e"}},
	{"0 rules", busy, []string{uncached, "-skip=^TestReadmeCommands$", "./scripts/check"}},
	{"0 tests of tests", busy, []string{uncached, "./scripts/tiers", "./scripts/mutate", "./scripts/failover", "./scripts/demo"}},
	{"3 simulation", busy, []string{"-short", "./cluster"}},
}

// rest is what `make test-all` adds.
var rest = []tier{
	{"0 rules and analyzers", computing, []string{"scripts/lint"}},
	{"0 released names", computing, []string{"scripts/compat/run"}},
	{"0 recipes", computing, []string{"./scripts/recipes"}},
	{"1 same answers as Kubernetes", computing, []string{"./scripts/parity"}},
	{"1 Helm", computing, []string{"-run=^TestHelm", "./api"}},
	{"1 controllers under the race detector", computing, []string{"-race", skip(sequential), "./controllers", "./controllers/internal/autoscaler", "./controllers/internal/issuer/...", "./controllers/internal/runner", "./controllers/internal/verdict"}},
	{"2 state machine under the race detector", computing, []string{"-race", skip(sequential), "./fsm/...", "./cluster/internal/...", "./cluster/port", "./cluster/storage", "./cluster/join", "./cluster/backup", "./cluster/pki/...", "./cluster/seal/..."}},
	{"3 drill and doctor", computing, []string{"./cmd/sheepctl/internal/..."}},
	{"5 deterministic simulation", computing, []string{uncached, "./scripts/sim/..."}},
	{"5 histories of the simulated API", computing, []string{"./scripts/histories"}},
	{"3 simulation under the race detector", computing, []string{"-race", skip(longSimulations), "./cluster", "-sim.seeds=2"}},

	{"6 clients and real pods", waitingA, []string{uncached, skip(longEndToEndTests), "./scripts/e2e/..."}},

	{"6 long tests with real pods", waitingB, []string{uncached, only(longEndToEndTests), "./scripts/e2e/..."}},
	{"4 processes", waitingB, []string{uncached, "./cmd/shepherd/...", "./cmd/internal/...", "./scripts/agents/...", "./scripts/scale", "./scripts/daemons", "./scripts/internal/cloud"}},

	{"6 install and upgrade", busy, []string{uncached, "./scripts/lifecycle"}},
	{"6 another kernel", busy, []string{uncached, "./scripts/vm/...", "./scripts/containers"}},
	{"6 agent under the race detector", busy, []string{uncached, "-race", "./agent/...", "./scripts/machines/..."}},
}

// longContainerTests run only in `make test-all`.
var longContainerTests = []string{
	"TestUpgrade", "TestCycles", "TestManyAtOnce", "TestHostFirewalls", "TestAgentCrashLoop",
	"TestImageReachesNoProgramOfTheMachine", "TestNothingOfTheMachineAtExecve",
}

// longEndToEndTests have clusters of their own, and mostly wait. They are chosen so that both waiting lanes end together.
var longEndToEndTests = []string{
	"TestCSI", "TestCSIWithoutControllerPublish", "TestDrillFaults", "TestExpelledWorker", "TestNodeThatCannotStartPods",
}

// The race detector makes a test five to ten times slower. The tests of the next two lists run
// without it in `make test`, and with it in `make soak`.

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

func skip(tests []string) string { return "-skip=^(" + strings.Join(tests, "|") + ")$" }

func only(tests []string) string { return "-run=^(" + strings.Join(tests, "|") + ")$" }

// script says whether the tier is a script, which tells of its tests in its own words.
func (t tier) script() bool { return strings.HasPrefix(t.args[0], "scripts/") }

// seeded says whether the tier tests a package of simulations. `sim test` runs those on the deterministic
// runtime: the same code then always gives the same result, and a failure replays.
func (t tier) seeded() bool {
	packages := t.packages()
	return len(packages) == 1 && slices.Contains([]string{"./cluster", "./scripts/histories"}, packages[0])
}

// command returns the words that run the tier.
func (t tier) command() []string {
	flags := []string{"-json", "-vet=off", "-timeout=0"} // scripts/lint vets all packages at once
	switch {
	case t.script():
		return t.args
	case t.seeded():
		others := slices.DeleteFunc(slices.Clone(t.args), func(arg string) bool { return arg == t.packages()[0] })
		return slices.Concat([]string{"go", "run", "./scripts/sim", "test"}, t.packages(), flags, others)
	}
	return slices.Concat([]string{"go", "test"}, flags, t.args)
}

func (t tier) races() bool { return slices.Contains(t.args, "-race") }

func (t tier) packages() []string {
	return slices.DeleteFunc(slices.Clone(t.args), func(arg string) bool { return !strings.HasPrefix(arg, "./") })
}

// has says whether the tier runs any tests of a package.
func (t tier) has(pkg string) bool {
	return slices.ContainsFunc(t.packages(), func(pattern string) bool {
		below, deep := strings.CutSuffix(strings.TrimPrefix(pattern, "./"), "/...")
		return pkg == below || deep && strings.HasPrefix(pkg, below+"/")
	})
}

// flag returns the value of a flag of go test, or "".
func (t tier) flag(name string) string {
	for _, arg := range t.args {
		if value, ok := strings.CutPrefix(arg, name+"="); ok {
			return value
		}
	}
	return ""
}

// whole says whether the tiers run all tests of a package: one of them does, or another runs just what it skips.
func whole(tiers []tier, pkg string) bool {
	runs := func(pattern string) bool {
		return slices.ContainsFunc(tiers, func(t tier) bool { return t.has(pkg) && t.flag("-run") == pattern && t.flag("-skip") == "" })
	}
	return slices.ContainsFunc(tiers, func(t tier) bool { return t.has(pkg) && t.flag("-run") == "" && runs(t.flag("-skip")) })
}

// again is the command that runs one test, or all of a package, as the tier did.
func (t tier) again(pkg, test string) string {
	cgo := "CGO_ENABLED=0"
	if t.races() {
		cgo = "CGO_ENABLED=1"
	}
	words := []string{cgo, "go test -trimpath ./" + pkg}
	if t.seeded() {
		words[1] = "go run ./scripts/sim test ./" + pkg
		test, _, _ = strings.Cut(test, "/") // a subtest replays only after those before it
	}
	if test != "" {
		words = append(words, "-run '^"+strings.ReplaceAll(test, "/", "$/^")+"$'")
	}
	for _, arg := range t.args {
		if strings.HasPrefix(arg, "-") && (test == "" || !strings.HasPrefix(arg, "-run=") && !strings.HasPrefix(arg, "-skip=")) {
			name, value, valued := strings.Cut(arg, "=")
			if valued {
				name += "='" + value + "'"
			}
			words = append(words, name)
		}
	}
	return strings.Join(words, " ")
}
