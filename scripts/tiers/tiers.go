package main

import (
	"slices"
	"strings"
)

// tier is a set of packages that is tested in one go.
type tier struct {
	name string
	// computes: nothing in it waits for another process or for a clock. It leaves
	// the processor to the others, and unless it is seeded it is not run again while its code is the same.
	computes bool
	args     []string // of go test, or a script
}

// first is what `make test` runs before each commit: every package that takes
// little, compiled once, and one cluster with real pods.
var first = []tier{
	{"1 API, planners, state machine", true, []string{"-short", "./api/...", "./cmd/sheepctl", "./cmd/sheepctl/internal/failover", "./cmd/sheepctl/internal/survey", "./controllers/...", "./fsm/...",
		"./cluster/backup/...", "./cluster/internal/...", "./cluster/join", "./cluster/pki/...", "./cluster/port", "./cluster/seal/...", "./cluster/server/...", "./cluster/simnet", "./cluster/storage"}},
	{"3 simulation", true, []string{"-short", "./cluster"}},
	{"6 agent and containers", false, []string{"-skip=^(TestUpgrade|TestCycles|TestManyAtOnce|TestHostFirewalls|TestAgentCrashLoop|TestImageReachesNoProgramOfTheMachine|TestNothingOfTheMachineAtExecve)$",
		"-p=3", "./agent/runtime", "./agent/network/...", "./agent/..."}}, // these wait longest, so they start first
	{"0 rules", false, []string{"-skip=^TestReadmeCommands$", "./scripts/check"}},
	{"0 tests of tests", false, []string{"./scripts/tiers", "./scripts/mutate", "./scripts/failover", "./scripts/demo"}},
	{"4 a cluster and its pods", false, []string{"-run=^TestPodsServe$", "./scripts/e2e"}},
}

// rest is what `make test-all` adds. The tiers that wait most come first, so that those that
// compute fill their pauses. The installation tests are last, because they take every core.
var rest = []tier{
	{"0 rules and analyzers", true, []string{"scripts/lint"}},
	{"0 released names", true, []string{"scripts/compat/run"}},
	{"0 recipes", true, []string{"./scripts/recipes"}},
	{"1 same answers as Kubernetes", true, []string{"./scripts/parity"}},
	{"1 Helm", true, []string{"-run=^TestHelm", "./api"}},
	{"1 controllers under the race detector", true, []string{"-race", skip(sequential), "./controllers", "./controllers/internal/autoscaler", "./controllers/internal/issuer/...", "./controllers/internal/runner", "./controllers/internal/verdict"}},
	{"2 state machine under the race detector", true, []string{"-race", skip(sequential), "./fsm/...", "./cluster/internal/...", "./cluster/port", "./cluster/storage", "./cluster/join", "./cluster/backup", "./cluster/pki/...", "./cluster/seal/..."}},
	{"3 simulation under the race detector", true, []string{"-race", skip(longSimulations), "./cluster", "-sim.seeds=2"}},
	{"3 drill and doctor", true, []string{"./cmd/sheepctl/internal/..."}},
	{"5 histories of the simulated API", true, []string{"./scripts/histories"}},
	{"6 clients and real pods", false, []string{"./scripts/e2e/..."}},
	{"4 processes", false, []string{"./cmd/shepherd/...", "./cmd/internal/...", "./scripts/agents/...", "./scripts/scale", "./scripts/daemons", "./scripts/internal/cloud"}},
	{"5 deterministic simulation", false, []string{"./scripts/sim/..."}}, // it builds what it tests, so no result may be cached
	{"6 agent under the race detector", false, []string{"-race", "./agent/...", "./scripts/machines/..."}},
	{"6 another kernel", false, []string{"./scripts/vm/...", "./scripts/containers"}},
	{"6 install and upgrade", false, []string{"./scripts/lifecycle"}},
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
	case !t.computes:
		flags = append(flags, "-count=1")
	}
	return slices.Concat([]string{"go", "test"}, flags, t.args)
}

// exclusive says whether no other tier may start processes meanwhile. The installation tests run dozens
// of systemd services, each of which gets as large a CPU share as a whole other tier.
func (t tier) exclusive() bool { return slices.Contains(t.args, "./scripts/lifecycle") }

func (t tier) races() bool { return slices.Contains(t.args, "-race") }

func (t tier) packages() []string {
	return slices.DeleteFunc(slices.Clone(t.args), func(arg string) bool { return !strings.HasPrefix(arg, "./") })
}

// has says whether the tier tests a package, and whether with all its tests.
func (t tier) has(pkg string) (some, all bool) {
	for _, pattern := range t.packages() {
		below, deep := strings.CutSuffix(strings.TrimPrefix(pattern, "./"), "/...")
		some = some || pkg == below || deep && strings.HasPrefix(pkg, below+"/")
	}
	partly := func(arg string) bool { return strings.HasPrefix(arg, "-run=") || strings.HasPrefix(arg, "-skip=") }
	return some, some && !slices.ContainsFunc(t.args, partly)
}

// whole says whether one of the tiers runs all tests of a package.
func whole(tiers []tier, pkg string) bool {
	return slices.ContainsFunc(tiers, func(t tier) bool { _, all := t.has(pkg); return all })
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
