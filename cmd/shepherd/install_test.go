package main

import (
	"strings"
	"testing"
)

// Only the command line is tested here; scripts/tests/lifecycle installs on test machines.
func TestInstallCommandLine(t *testing.T) {
	for args, want := range map[string]string{
		"--mode agent --join a --node-labels x=010 --node-labels y=no --dry-run": `node-labels: ["x=010", "y=no"]`,

		"--mode agent":                                      "give --join",
		"--mode agent --join a --data-dir here":             "absolute path",
		"--mode agent --join a --node-name a --node-name b": "--node-name",
		"--timeout soon":                                    "--timeout",
		"--timeout 0":                                       "must be positive",
		"agent":                                             "--mode agent",
	} {
		var c installation
		err := c.parse(strings.Fields(args))
		got := c.given.YAML()
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, want) {
			t.Errorf("%s: got %s, want %s", args, got, want)
		}
	}
}
