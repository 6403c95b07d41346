package main

import (
	"context"
	"fmt"
	"io"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericiooptions"

	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/session"
)

func TestMachinesOnTheCommandLine(t *testing.T) {
	for line, want := range map[string]string{
		"a,b,c":                    "[a,b,c] [] []",
		"--dry-run a b c":          "[a b c] [] []",
		"a,b,c --workers d":        "[a,b,c] [] [d]",
		"--servers a --workers b":  "[] [a] [b]",
		"--servers a b c":          `unexpected argument "b"`,
		"a --workers d e":          `unexpected argument "e"`,
		"-f one.yaml two.yaml":     `unexpected argument "two.yaml"`,
		"missing.yaml --workers d": "missing.yaml",
	} {
		got := ""
		cmd := &cobra.Command{}
		overSSH(cmd, genericiooptions.IOStreams{}, func(_ context.Context, o session.Options) error {
			got = fmt.Sprint(o.Machines, o.Servers, o.Workers)
			return nil
		})
		cmd.SetOut(io.Discard)
		cmd.SetErr(io.Discard)
		cmd.SetArgs(strings.Fields(line))
		if err := cmd.Execute(); err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, want) {
			t.Errorf("%s: got %q, want %q", line, got, want)
		}
	}
}
