package main

import (
	"io"
	"os"
	"strings"
	"testing"

	"k8s.io/cli-runtime/pkg/genericiooptions"
)

// The command has no clients: bad input must be refused before it needs them.
func TestDrillBadInput(t *testing.T) {
	t.Chdir(t.TempDir())
	for args, want := range map[string]string{
		"--fault melt --report a.html":     "use one of transfer, kill",
		"--fault=":                         "unknown fault",
		"--fault kill --kill-command true": "exclude each other",
		"--rounds 0":                       "--rounds must be",
		"--rounds -1":                      "--rounds must be",
		"--max-gap 0s":                     "must be positive",
		"--fault kill --fault-duration 2s": "--fault-duration needs",
		"--fault hang --fault-duration 1h": "--fault-duration must be",
		"--node w1":                        "needs --fault worker",
		"--probe web:80":                   "is not a URL",
		"--probe=":                         "is not a URL",
		"--report=":                        "--report is empty",
		"--report .":                       "not a regular file",
		"--report missing/a.html":          "cannot be written",
	} {
		cmd := newDrillCommand(nil, genericiooptions.NewTestIOStreamsDiscard())
		cmd.SetArgs(strings.Fields(args))
		cmd.SetOut(io.Discard)
		cmd.SetErr(io.Discard)
		if err := cmd.Execute(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", args, err, want)
		}
	}
	if err := saveDrillReport("a.html", nil); err != nil {
		t.Error(err)
	}
	if left, err := os.ReadDir("."); err != nil || len(left) > 0 {
		t.Error("left behind:", left, err)
	}
}
