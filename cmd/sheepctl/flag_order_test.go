package main

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	kubectl "k8s.io/kubectl/pkg/cmd"
)

// ownCommands returns the commands that kubectl lacks, from a new tree.
func ownCommands() (own []*cobra.Command) {
	theirs := kubectl.NewKubectlCommand(kubectl.KubectlOptions{IOStreams: genericiooptions.NewTestIOStreamsDiscard()})
	for _, cmd := range newCommand(nil).Commands() {
		if subcommand(theirs, cmd.Name()) == nil {
			own = append(own, cmd)
		}
	}
	for i := 0; i < len(own); i++ {
		own = append(own, own[i].Commands()...)
	}
	return own
}

// sampleFlags gives each of the command's own flags a value of its own.
func sampleFlags(cmd *cobra.Command) (args []string) {
	cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
		n := len(args) + 1
		value := fmt.Sprint(n)
		switch f.Value.Type() {
		case "bool":
			value = fmt.Sprint(f.DefValue != "true")
		case "duration":
			value += "s"
		case "func":
			value = "10.0.0." + value
		}
		args = append(args, "--"+f.Name+"="+value)
	})
	return args
}

// A line and its reverse have each pair of flags in both orders.
func TestFlagOrderDoesNotMatter(t *testing.T) {
	parse := func(cmd *cobra.Command, args []string) (values []string) {
		if err := cmd.ParseFlags(args); err != nil {
			t.Fatalf("%s: %v", cmd.CommandPath(), err)
		}
		cmd.LocalFlags().VisitAll(func(f *pflag.Flag) { values = append(values, f.Name+"="+f.Value.String()) })
		return values
	}
	twins := ownCommands()
	for i, cmd := range ownCommands() {
		args := sampleFlags(cmd)
		forward := parse(cmd, args)
		slices.Reverse(args)
		if backward := parse(twins[i], args); !slices.Equal(forward, backward) {
			t.Errorf("%s has\n%q, but in the reverse order\n%q", cmd.CommandPath(), forward, backward)
		}
	}
}

func TestVIPBesideSet(t *testing.T) {
	const both = "[timing-scale=4,vip=10.0.0.50]"
	const conflict = `the VIP is given twice, as "vip=" and "vip=10.0.0.50": give one --vip`
	for flags, want := range map[string]string{
		"--vip 10.0.0.50":                      "[vip=10.0.0.50]",
		"--vip 10.0.0.50 --set timing-scale=4": both,
		"--set timing-scale=4 --vip 10.0.0.50": both,
		"--set a=1 --vip 10.0.0.50 --set b=2":  "[a=1,b=2,vip=10.0.0.50]",
		"--vip 10.0.0.50 --set vip=10.0.0.50":  "[vip=10.0.0.50]",
		"--set vip=10.0.0.50 --vip 10.0.0.50":  "[vip=10.0.0.50]",
		"--vip 10.0.0.50 --set vip=":           conflict,
		"--set vip= --vip 10.0.0.50":           conflict,
	} {
		for _, name := range []string{"up", "restore"} {
			got := ""
			root := newCommand(nil)
			subcommand(subcommand(root, "cluster"), name).RunE = func(cmd *cobra.Command, _ []string) error {
				got = cmd.Flag("set").Value.String()
				return nil
			}
			root.SetOut(io.Discard)
			root.SetErr(io.Discard)
			root.SetArgs(append([]string{"cluster", name, "a"}, strings.Fields(flags)...))
			if err := root.Execute(); err != nil {
				got = err.Error()
			}
			if got != want {
				t.Errorf("%s %s: got %s, want %s", name, flags, got, want)
			}
		}
	}
}
