package main

import (
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"

	"k8s.io/cli-runtime/pkg/genericclioptions"
	"k8s.io/cli-runtime/pkg/genericiooptions"

	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/apiclient"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/drill"
)

// The command has no clients: bad input must be refused before it needs them.
func TestDrillBadInput(t *testing.T) {
	t.Chdir(t.TempDir())
	for args, want := range map[string]string{
		"--fault melt --report a.html":     "use one of transfer, kill",
		"kill":                             "write `--fault kill`",
		"melt":                             `--fault chooses the fault; unknown fault "melt"`,
		"--fault=":                         "unknown fault",
		"--fault kill --kill-command true": "exclude each other",
		"--rounds 0":                       "--rounds must be",
		"--rounds -1":                      "--rounds must be",
		"--interval 0s":                    "from 4ms to 1s",
		"--interval 2s":                    "from 4ms to 1s",
		"--interval 300ms --max-gap 1s":    "raise --max-gap to 1.2s",
		"--interval 1s --max-probe-gap 2s": "raise --max-probe-gap to 4s",
		"--max-gap 0s":                     "must be positive",
		"--fault kill --fault-duration 2s": "--fault-duration needs",
		"--fault hang --fault-duration 1h": "--fault-duration must be",
		"--node w1":                        "needs --fault worker",
		"--probe web:80":                   "is not a URL",
		"--max-probe-gap 1s --probe-sites=false --probe-kubeconfig=false": "needs --probe",
		"--all --fault hang":        "--all loses whole machines",
		"--all --kill-command true": "--all loses whole machines",
		"--all --node a":            "leave out --node",
		"--all --rounds 2":          "leave out --node and --rounds",
		"--probe=":                  "is not a URL",
		"--report=":                 "--report is empty",
		"--report .":                "not a regular file",
		"--report missing/a.html":   "cannot be written",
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

func TestRefusedDrillReplacesItsReport(t *testing.T) {
	t.Chdir(t.TempDir())
	defer func(args []string) { os.Args = args }(os.Args)
	for _, args := range []string{"--fault melt", "--max-gap soon", "--no-such-flag", "surplus", "" /* no server responds */} {
		if err := saveDrillReport("a.html", &drill.Report{Run: "older", Passed: true}); err != nil {
			t.Fatal(err)
		}
		streams, _, out, _ := genericiooptions.NewTestIOStreams()
		flags := genericclioptions.NewConfigFlags(false)
		server := httptest.NewTLSServer(http.NotFoundHandler())
		*flags.APIServer, *flags.Insecure, *flags.BearerToken, *flags.KubeConfig = server.URL, true, "none", os.DevNull
		cmd := newDrillCommand(&apiclient.Client{Flags: flags}, streams)
		os.Args = strings.Fields("sheepctl " + args + " -o json --report a.html")
		cmd.SetArgs(os.Args[1:])
		cmd.SetOut(io.Discard)
		cmd.SetErr(io.Discard)
		refusal := cmd.Execute()
		server.Close()
		var report drill.Report
		if err := json.Unmarshal(out.Bytes(), &report); refusal == nil || err != nil || report.Passed || report.Failures[0].Verdict != "refused" {
			t.Errorf("%q: %v, %v: %s", args, refusal, err, out)
		}
		if page, err := os.ReadFile("a.html"); strings.Contains(string(page), "Passed") || !strings.Contains(string(page), "Not completed") {
			t.Errorf("%q: %v: %s", args, err, page)
		}
	}
	if err := os.WriteFile("notes", []byte("mine"), 0o600); err != nil {
		t.Fatal(err)
	}
	o := &drillOptions{report: "notes"}
	if err := o.refuse(io.EOF, io.Discard); err != io.EOF || isDrillReport("notes") {
		t.Errorf("bad input replaced a file that is no report: %v", err)
	}
}
