// Command tiers runs tests by tier, prints the time of each, and fails when a test
// fails or when one that must run did not: `tiers` what `make test` runs, `tiers -all`
// what `make test-all` adds. Words select tiers by name.
//
// Tiers run in a few lanes side by side. No test is ended for being slow, only for silence.
//
// With CI set in the environment a skipped test is a failure, but for the
// names in allowedSkips, and so is a tier in which no test passed.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"os/signal"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"
)

// silence is how long no test of a tier may begin, end or say anything before those
// that run are ended: many times what any test needs on a slow and busy machine.
const silence = 10 * time.Minute

// required must have run and passed, beside the tests of the criteria.
var required = []string{
	"fsm.TestRefusedCommandsChangeNothing",
	"fsm.TestHistoryIsExact",
	"fsm.TestDamagedSnapshotIsRefused",
	"cluster/backup.TestDataDirectoryOfAnEarlierBuild",
	"cluster/backup.TestSnapshotOfAnEarlierBuild",
	"cluster/backup.TestBackupOfAnEarlierBuild",
	"api.TestDeleteCollectionResent",
	"api.TestManifestsOfCharts",
	"api.TestStoredObjectsStayUpdatable",
	"api/resource/internal/fieldsupport.TestEveryFieldHasAnEffect",
	"api/resource/internal/fieldsupport.TestHonouredFieldsAreRead",
	"agent/probe.TestGRPC",
	"api.TestAgentLearnsNothingByTrying",
	"api.TestAgentDrawsNoPodsByLabels",
	"api.TestAgentHoldsUpNoRemoval",
	"api.TestNoObjectSpoilsLists",
	"api.TestAgentReportsWithinBounds",
	"api.TestEndedPodStaysSo",
	"controllers/internal/deployment.TestPodsThatKeepFailingAreReplacedSlowly",
	"api.TestAgentIsCountedAsAccepted",
	"api.TestBadBodiesChangeNothing",
	"api.TestUnsentBodiesStopNobody",
	"api.TestLongAnswersAreMadeInTurn", "api.TestSlowReadersHoldNoTurn", "api.TestChangeIsNotAskedForAgain",
	"api.TestLongListsArePatchedInTime",
	"api.TestEventsOfAnAgentAreLimited",
	"api.TestPanicInACollectionIsAnswered",
	"api.TestLeaderReadsNoYAML",
	"cluster.TestRequestThatEndsLeadersIsNotSentOn",
	"cluster/storage.TestDamagedLog",
	"cluster.TestFrozenLeaderReadsNothingOld",
	"cluster.TestLostMajorityIsToldSoon",
	"cluster/port.TestStalledHandshakesHoldNothing",
	"cluster.TestOneWayPartitionsKillNoLiveNode",
	"scripts/histories.TestGhostOfADeposedLeader",
	"scripts/histories.TestGhostBeyondTheTable",
	"scripts/histories.TestGhostTwinsOnOneLeader",
	"scripts/histories.TestGhostOfACreate",
	"scripts/histories.TestGhostAndTheDeadReplica",
	"scripts/histories.TestGhostOfAGeneratedName",
	"agent/tree.TestRemoveDeepTree",
	"agent/internal/imagepull.TestNamespacesPullInTurn",
	"agent/image.TestLayersCostWhatTheyMay",
	"agent/image.TestPrivateImageIsForThoseWhoMayPullIt",
	"agent/image.TestNamingALayerIsNotHavingIt",
	"agent/image.TestLeftoversStopNoStart",
	"agent/internal/podsync.TestDiskLimits",
	"agent/internal/podsync.TestMemoryIsSharedOut",
	"agent/internal/podsync.TestVolumesFollowWhatTheyShow",
	"agent/network.TestNodesAreNoRouters",
	"agent/network.TestPodsReachOutside",
	"agent/network/address.TestMove", "agent/network/address.TestLostHolder", "agent/network/address.TestHolderWithoutServers",
	"agent/runtime.TestPodsGoWhateverTheyLeave",
	"agent/volume.TestHostileVolume",
	"agent/volume.TestClaimOutlivesItsPods", "agent/internal/podsync.TestDataThatStays", "agent/internal/podsync.TestVolumeFillsTheDisk",
	"agent/volume.TestSubPathExpr",
	"agent/runtime.TestContainersCannotFillTheRunDirectory",
	"cmd/shepherd.TestThreeServers", "cmd/shepherd.TestAPIAddress",
	"cmd/shepherd.TestReadOnlyDisk",
	"cmd/shepherd.TestPoisonedRequests",
	"cmd/shepherd.TestDescriptorsExhausted",
	"cmd/shepherd.TestClientsLeaveDescriptors",
	"cmd/shepherd.TestFloodOfStrangers",
	"cmd/shepherd.TestAllServersMove",
	"cmd/shepherd.TestStandalone",
	"cmd/shepherd.TestMetrics", "cmd/shepherd.TestServices",
	"scripts/machines.TestCloseEndsEverything",
	"agent/runtime.TestNothingOfTheMachineAtExecve",
	"agent/runtime.TestShimOutlivesItsGuests",
	"agent/runtime.TestImageReachesNoProgramOfTheMachine",
	"agent/runtime.TestUpgrade",
	"agent/runtime.TestLeaseIsRenewed", "agent/runtime.TestLeaseEndsWithoutAnybodysHelp", "agent/runtime.TestLeaseEscapesTheCPULimit",
	"controllers/internal/nodelifecycle.TestFencedPodIsReplacedOnceItHasEnded", "controllers/internal/nodelifecycle.TestAgesAreNewerThanTheMark",
	"scripts/e2e.TestFence", "scripts/e2e.TestCSI",
	"agent/runtime.TestForkBomb",
	"scripts/vm.TestControlGroupsOfVersion2", "scripts/vm.TestNodesBehindRouters",
	"scripts/e2e.TestCleanup",
	"scripts/e2e.TestClients",
	"scripts/e2e.TestDrillKill",
	"agent/internal/podsync.TestStatusesAreStatesThatWere",
	"agent/internal/podsync.TestLivenessFailureRunsPreStop",
	"agent/internal/events.TestEventsOfANoisyPod",
	"agent/internal/nodeapi.TestLostSessionEnds",
	"scripts/e2e.TestAgentRestart", "scripts/e2e.TestClaim",
	"scripts/e2e.TestWorkerLoss", "scripts/e2e.TestLoadBalancer",
	"scripts/e2e.TestPartition", "scripts/e2e.TestUnheardNode",
	"scripts/e2e.TestTraffic", "scripts/e2e.TestPolicies", "scripts/e2e.TestSets",
}

// allowedSkips may be skipped in CI too, each for a reason that it states.
var allowedSkips = []string{
	"scripts/e2e.TestWorkersReturnOneByOne", // scripts/soak runs it

	"scripts/e2e.TestK9s", "scripts/e2e.TestJavaScript", // where these programs are not to be had; make test-all fetches them
	"agent/network.TestNftPrintsTheTable",  // where nft is not installed, which nothing else needs
	"agent/network.TestNodesBehindRouters", // where the kernel has no WireGuard; scripts/vm runs it in one that has
	"agent/network.TestTunnelInOneSubnet",  // likewise
	"agent/network.TestIPv6Tunnel",         // likewise
	"agent/volume.TestSizeIsEnforced",      // where the kernel has no project quotas
	"agent/volume.TestNFS",                 // where it has no NFS server; scripts/vm runs both in one that has
}

// skippedWhenShort may be skipped in CI by a tier with -short. Another tier must run them.
var skippedWhenShort = []string{"api.TestHelm3", "api.TestHelm4"}

func main() {
	// An interrupt ends the tests, too, which are in sessions of their own.
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	all := flag.Bool("all", false, "run what make test-all adds, not what make test runs")
	flag.Parse()
	tiers := first
	if *all {
		tiers = rest
	}
	if words := flag.Args(); len(words) > 0 {
		tiers = slices.DeleteFunc(slices.Clone(tiers), func(t tier) bool {
			return !slices.ContainsFunc(words, func(w string) bool { return strings.Contains(t.name, w) })
		})
	}
	err := run(ctx, tiers)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// run compiles what the tiers need, runs them side by side, and reports.
func run(ctx context.Context, tiers []tier) error {
	start := time.Now()
	out := &printer{to: os.Stdout}
	if err := compile(ctx, tiers, false, out); err != nil {
		return err
	}
	// Compiling for the race detector fills the time in which the first tiers wait.
	compileForRaces := sync.OnceValue(func() error { return compile(ctx, tiers, true, out) })
	results, times := make([]testResults, len(tiers)), make([]string, len(tiers))
	schedule(tiers, func(i int) {
		t, o, began := tiers[i], newTestResults(), time.Now()
		fmt.Fprintf(out, "--- tier %s\n", t.name)
		var err error
		if t.races() {
			err = compileForRaces()
		}
		if err == nil {
			o, err = t.run(ctx, out)
		}
		if err == nil {
			err = t.checkSkips(o)
		}
		if err != nil {
			o.failed = append(o.failed, failure{name: fmt.Sprintf("tier %s: %v", t.name, err)})
		}
		results[i] = o
		times[i] = fmt.Sprintf("%-44s %6.1f s %7.1f s\n", t.name, time.Since(began).Seconds(), o.cpu.Seconds())
	})
	all := newTestResults()
	for _, o := range results {
		maps.Copy(all.passed, o.passed)
		maps.Copy(all.skipped, o.skipped)
		all.failed = append(all.failed, o.failed...)
		all.slow = append(all.slow, o.slow...)
		all.cpu += o.cpu
	}
	absent := missing(&all, tiers)
	for _, f := range all.failed {
		fmt.Printf("\n%v", f)
	}
	all.printSlowest(os.Stdout)
	fmt.Printf("\n%-44s %8s %9s\n%s", "tier", "time", "CPU", strings.Join(times, ""))
	fmt.Printf("%-44s %6.1f s %7.1f s\n", "all, side by side", time.Since(start).Seconds(), all.cpu.Seconds())
	for _, f := range all.failed {
		fmt.Print(f.summary())
	}
	for _, p := range absent {
		fmt.Println("FAIL", p)
	}
	problems := len(all.failed) + len(absent)
	fmt.Printf("%d passed, %d failed, %d skipped\n", len(all.passed), problems, len(all.skipped))
	if problems > 0 {
		return fmt.Errorf("%d problems", problems)
	}
	return nil
}

// rareGC trades memory for CPU time. Servers that tests start run without it, as they are shipped.
const rareGC = "GOGC=400"

// compile has the tiers' packages compiled once, before several need them, with
// or without the race detector.
func compile(ctx context.Context, tiers []tier, race bool, w io.Writer) error {
	args, what := []string{"list", "-export", "-test"}, "the tests"
	env := append(os.Environ(), rareGC)
	if race {
		args, what, env = append(args, "-race"), "the tests with the race detector", append(env, "CGO_ENABLED=1")
	}
	flags := len(args)
	for _, t := range tiers {
		if t.races() == race {
			args = append(args, t.packages()...)
		}
	}
	if len(args) == flags {
		return nil
	}
	cmd := exec.CommandContext(ctx, "go", args...)
	cmd.Env, cmd.Stderr = env, w
	fmt.Fprintf(w, "compiling %s; cached packages are skipped\n", what)
	if err := startSession(cmd, race, w); err != nil {
		return fmt.Errorf("compile %s: %w", what, err)
	}
	start, done := time.Now(), make(chan struct{})
	var ticking sync.WaitGroup
	ticking.Go(func() {
		for {
			select {
			case <-done:
				return
			case <-time.After(15 * time.Second):
				fmt.Fprintf(w, "still compiling %s, for %.0f s\n", what, time.Since(start).Seconds())
			}
		}
	})
	err := cmd.Wait()
	close(done)
	ticking.Wait()
	if err != nil {
		return fmt.Errorf("compile %s: %w", what, err)
	}
	return nil
}

// missing names what should have run and did not: what is required, and what
// proves a criterion, of the packages that the tiers run whole.
func missing(all *testResults, tiers []tier) (problems []string) {
	wanted := slices.Clone(required)
	for _, c := range criteria {
		wanted = append(wanted, c.tests...)
	}
	slices.Sort(wanted)
	for _, name := range slices.Compact(wanted) {
		if pkg, _, _ := strings.Cut(name, "."); whole(tiers, pkg) && !all.passed[name] {
			problems = append(problems, name+": must run and pass, and did not")
		}
	}
	return problems
}

// checkSkips fails in CI if the tier has left out tests that it should have run.
func (t tier) checkSkips(o testResults) error {
	if os.Getenv("CI") == "" || t.script() {
		return nil
	}
	allowed := allowedSkips
	if slices.Contains(t.args, "-short") {
		allowed = slices.Concat(allowed, skippedWhenShort)
	}
	skipped := slices.DeleteFunc(slices.Sorted(maps.Keys(o.skipped)), func(name string) bool { return slices.Contains(allowed, name) })
	switch {
	case len(skipped) > 0:
		return fmt.Errorf("skipped %s, which CI must run", strings.Join(skipped, ", "))
	case len(o.passed)+len(o.failed) == 0:
		return errors.New("ran no test")
	}
	return nil
}

func (t tier) run(ctx context.Context, w io.Writer) (testResults, error) {
	o, command := newTestResults(), t.command()
	cmd := exec.CommandContext(ctx, command[0], command[1:]...)
	cmd.Stderr = w
	cmd.Env = os.Environ()
	if t.lane == computing {
		cmd.Env = append(cmd.Env, rareGC)
	}
	if t.races() {
		cmd.Env = append(cmd.Env, "CGO_ENABLED=1")
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		return o, err
	}
	if err := startSession(cmd, t.lane == computing, w); err != nil {
		return o, err
	}
	patience := silence
	if t.lane == computing { // it may compile a lot before it says anything, on a small part of a core
		patience *= 3
	}
	heard := &listener{Reader: out, patience: patience, quiet: func(times int) {
		fmt.Fprintf(w, "tier %s: no progress for %v: stopping its tests\n", t.name, patience)
		if times == 1 && askTests(cmd.Process.Pid) > 0 {
			return // the tier goes on without them
		}
		if err := syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL); err != nil {
			fmt.Fprintf(w, "end tier %s: %v\n", t.name, err)
		}
	}}
	if err := o.read(t, heard, w); err != nil {
		return o, errors.Join(err, cmd.Cancel(), cmd.Wait())
	}
	err = cmd.Wait()
	o.cpu = cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
	if err != nil && len(o.failed) == 0 {
		return o, fmt.Errorf("%s: %w", command[0], err) // it did not get as far as a test
	}
	return o, nil
}

// startSession starts a command in a session of its own, which ends with its context.
func startSession(cmd *exec.Cmd, lowPriority bool, w io.Writer) error {
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGTERM) }
	if err := cmd.Start(); err != nil || !lowPriority {
		return err
	}
	if err := yield(cmd.Process.Pid); err != nil {
		fmt.Fprintf(w, "%s takes CPU time from the other tiers: %v\n", cmd, err)
	}
	return nil
}

// niceness lets the servers of other tiers go first, and keeps tests that compute
// from starving where the machine has other work, too.
const niceness = 5

// yield gives a session a lower priority: by sched(7), the nice value of a
// process counts only within its session where the kernel groups them.
func yield(session int) error {
	if err := syscall.Setpriority(syscall.PRIO_PGRP, session, niceness); err != nil {
		return err
	}
	err := os.WriteFile(fmt.Sprintf("/proc/%d/autogroup", session), []byte(strconv.Itoa(niceness)), 0)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// printer lets several tiers print, each write whole.
type printer struct {
	mu sync.Mutex
	to io.Writer
}

func (p *printer) Write(b []byte) (int, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.to.Write(b)
}
