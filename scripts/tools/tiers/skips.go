package main

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
)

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
	"scripts/tests/e2e.TestFence", "scripts/tests/e2e.TestCSI",
	"agent/runtime.TestForkBomb",
	"scripts/tests/vm.TestControlGroupsOfVersion2", "scripts/tests/vm.TestNodesBehindRouters",
	"scripts/tests/e2e.TestCleanup",
	"scripts/tests/e2e.TestClients",
	"scripts/tests/e2e.TestDrillKill",
	"agent/internal/podsync.TestStatusesAreStatesThatWere",
	"agent/internal/podsync.TestLivenessFailureRunsPreStop",
	"agent/internal/events.TestEventsOfANoisyPod",
	"agent/internal/nodeapi.TestLostSessionEnds",
	"scripts/tests/e2e.TestAgentRestart", "scripts/tests/e2e.TestClaim",
	"scripts/tests/e2e.TestWorkerLoss", "scripts/tests/e2e.TestLoadBalancer",
	"scripts/tests/e2e.TestVIPFollowsWhoCanServe", "scripts/tests/e2e.TestMixedFaults", "scripts/tests/e2e.TestRentedMachines",
	"scripts/tests/e2e.TestPartition", "scripts/tests/e2e.TestUnheardNode",
	"scripts/tests/e2e.TestTraffic", "scripts/tests/e2e.TestPolicies", "scripts/tests/e2e.TestSets",
}

// allowedSkips may be skipped in a strict gate too, each for a reason that it states.
var allowedSkips = []string{
	"scripts/tests/e2e.TestWorkersReturnOneByOne", // scripts/soak runs it

	"scripts/tests/e2e.TestK9s", "scripts/tests/e2e.TestJavaScript", "scripts/tests/e2e.TestPython", // where these programs are not to be had; make test-all fetches them
	"agent/network.TestNftPrintsTheTable",  // where nft is not installed, which nothing else needs
	"agent/network.TestNodesBehindRouters", // where the kernel has no WireGuard; scripts/tests/vm runs it in one that has
	"agent/network.TestTunnelInOneSubnet",  // likewise
	"agent/network.TestIPv6Tunnel",         // likewise
	"agent/volume.TestSizeIsEnforced",      // where the kernel has no project quotas
	"agent/volume.TestNFS",                 // where it has no NFS server; scripts/tests/vm runs both in one that has
}

// These reasons for a skip begin as testenv.Long and overlay.ErrVersion do.
const (
	tooLong      = "too long for -short"
	otherVersion = "the deterministic runtime needs go"
)

// check returns an error if the tier has left out tests that the gate requires.
func (g gate) check(t tier, o testResults) error {
	if t.script() {
		return nil
	}
	if len(o.passed)+len(o.failed)+len(o.skipped) == 0 {
		return errors.New("ran no test")
	}
	var errs []error
	for _, name := range slices.Sorted(maps.Keys(o.skipped)) {
		if reason := o.skipped[name]; !g.allowsSkip(t, name, reason) {
			errs = append(errs, fmt.Errorf("%s must run, but was skipped: %s", name, reason))
		}
	}
	for _, name := range requiredTests() {
		_, skipped := o.skipped[name]
		if len(o.failed) == 0 && t.selects(name) && !o.passed[name] && !skipped {
			errs = append(errs, fmt.Errorf("%s must run, but was not found", name))
		}
	}
	return errors.Join(errs...)
}

func (g gate) allowsSkip(t tier, name, reason string) bool {
	switch {
	case !g.strict, t.name == freshMachine.name, slices.Contains(allowedSkips, name):
		return true
	case reason == tooLong:
		return t.short()
	}
	return strings.HasPrefix(reason, otherVersion) && !g.release
}

func requiredTests() []string {
	names := slices.Clone(required)
	for _, c := range criteria {
		names = append(names, c.tests...)
	}
	slices.Sort(names)
	return slices.Compact(names)
}
