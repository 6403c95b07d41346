package main

import (
	"bytes"
	"fmt"
	"os/exec"
	"regexp"
	"slices"
	"strings"
)

var (
	// faultMutations have no test here: they are for the simulation's faults of disks, clocks, drivers and CAs.
	faultMutations = []mutation{
		{name: "the log is not synced", file: "cluster/storage/logfile.go", old: "MsgpackUseNewTimeFormat: true,", new: "MsgpackUseNewTimeFormat: true, NoSync: true,"},
		{name: "entry checksums are not verified", file: "cluster/storage/checksum.go", old: "if !bytes.Equal(stored, entryTrailer(e)) {", new: "if !bytes.Equal(stored, entryTrailer(e)) && false {"},
		{name: "the cluster time never goes back", file: "cluster/timekeeper.go", old: "cmd.Level, cmd.Rewind = fsm.LevelTime, true", new: "return nil"},
		{name: "the fastest clock sets the cluster time", file: "cluster/internal/clock/median.go",
			old: "return min(max(0, sorted[(len(sorted)-1)/2]), sorted[len(sorted)/2])", new: "return sorted[len(sorted)-1]"},
		{name: "a recorded CSI target may get no call", file: "agent/internal/csi/mount.go", old: "if err != nil || released {", new: "if err != nil || released || ctx.Err() != nil {"},
		{name: "a volume is detached before its unmount", file: "controllers/internal/attachdetach/detach.go", old: "v.Node(name), v.writersOn(a)", new: "v.Node(name), writers{}"},
		{name: "a new leader repeats an ACME order", file: "controllers/internal/issuer/acme.go", old: "if c.Mark != c.mark {", new: "if false {"},
	}
	// tooRare are the mutations of the control plane for which no failing seed is known.
	tooRare = []string{
		"a copy that was given up is handled in its term",
		"a copy is handled in a later term",
		"a request that may have been applied has another ID",
		"Apply takes requests from before the horizon",
	}
	replayLine = regexp.MustCompile(`(?m)^go run \./scripts/sim replay -v (\d+) (\S+)$`)
)

// simulated returns the mutations that scripts/sim must notice.
func simulated() []mutation {
	return slices.DeleteFunc(slices.Concat(faultMutations, mutations), func(m mutation) bool {
		return strings.HasPrefix(m.file, "cmd/") || slices.Contains(tooRare, m.name)
	})
}

// simulate runs seeds until one fails. It returns that seed and its shrunk faults, or "".
func (m mutation) simulate(dir string, seeds int) (witness string, err error) {
	needsNodes := strings.HasPrefix(m.file, "agent/") || strings.HasPrefix(m.file, "controllers/")
	out, failure, err := m.run(dir, "run", "./scripts/sim", "run", fmt.Sprint("-seeds=", seeds), fmt.Sprint("-nodes=", needsNodes))
	if err != nil || failure == nil {
		return "", err
	}
	plan := replayLine.FindSubmatch(out)
	if plan == nil {
		return "", fmt.Errorf("the simulation did not get to run: %w: %s", failure, out)
	}
	control := exec.Command("go", "run", "./scripts/sim", "replay", string(plan[1]), string(plan[2]))
	control.Dir = dir
	if out, err := control.CombinedOutput(); err != nil {
		return "", fmt.Errorf("seed %s also fails without the mutation: %w: %s", plan[1], err, out)
	}
	return "seed " + string(bytes.Join(plan[1:], []byte(" with "))), nil
}
