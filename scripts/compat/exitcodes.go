package main

import (
	"fmt"
	"strconv"
	"strings"
)

// These command lines are run for their exit codes. None may depend on the machine or change it.
var (
	usageErrors = []string{
		"shepherd no-such-command",
		"shepherd --no-such-flag",
		"shepherd --mode neither",
		"shepherd --config ~/missing.yaml",
		"shepherd check --no-such-flag",
		"shepherd install --no-such-flag",
		"shepherd compact --data-dir ~/missing",
		"shepherd recover --data-dir ~/missing",
	}
	withServer = []string{
		"shepherd version",
		"shepherd compact --data-dir ~/data",
		"sheepctl no-such-command",
		"sheepctl get pods --no-such-flag",
		"sheepctl get pods",
		"sheepctl get pod missing",
		"sheepctl get pod missing --ignore-not-found",
		"sheepctl auth can-i get pods",
		"sheepctl auth can-i get pods --as nobody",
		"sheepctl cluster status",
		"sheepctl cluster members",
		"sheepctl cluster remove missing",
		"sheepctl drill --rounds 0",
	}
	withStoppedServer = []string{
		"shepherd compact --data-dir ~/data",
		"sheepctl get pods --request-timeout 1s",
		"sheepctl cluster status --request-timeout 1s",
		"sheepctl doctor --request-timeout 1s",
	}
)

// exitCodes runs command lines, and adds their exit codes under the name of the situation.
func (p programs) exitCodes(situation string, lines []string) error {
	for _, line := range lines {
		cmd := p.command(line)
		if out, err := cmd.CombinedOutput(); cmd.ProcessState == nil || !cmd.ProcessState.Exited() {
			return fmt.Errorf("%s: %w\n%s", line, err, out)
		}
		p.found.add("exit", strings.TrimSpace(situation+" "+line), "is", strconv.Itoa(cmd.ProcessState.ExitCode()))
	}
	return nil
}
