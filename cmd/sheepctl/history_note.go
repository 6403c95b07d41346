package main

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/shepherd-project/shepherd/api/wire/rpc"
	"github.com/shepherd-project/shepherd/cluster/health/history"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/apiclient"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/description"
)

// readOnlyCommands are the subcommands of `cluster` that the history leaves out.
var readOnlyCommands = []string{"status", "members", "describe", "join-command"}

// recordCommands adds each subcommand that has changed the kubeconfig's cluster to the history. Those that use SSH
// may mean another cluster, and two rotations get new credentials, so they send their notes themselves.
func recordCommands(c *apiclient.Client, parent *cobra.Command, warnings io.Writer) {
	for _, cmd := range parent.Commands() {
		ownNote := cmd.Flags().Lookup("ssh-user") != nil || cmd.Name() == "rotate-admin" || cmd.Name() == "rotate-ca"
		if ownNote || slices.Contains(readOnlyCommands, cmd.Name()) {
			continue
		}
		run := cmd.RunE
		cmd.RunE = func(cmd *cobra.Command, args []string) error {
			note := beginNote(cmd)
			return record(c, cmd, note, run(cmd, args), warnings)
		}
	}
}

// record returns the command's result. It leaves out a command that was refused, or has reached no server.
func record(c *apiclient.Client, cmd *cobra.Command, note func(error) history.Note, result error, warnings io.Writer) error {
	failedMidway := rpc.ResponseStatus(result) >= http.StatusInternalServerError
	if result != nil && !failedMidway {
		return result
	}
	cluster, err := c.Cluster()
	if err != nil {
		return errors.Join(result, err)
	}
	cluster.Record(cmd.Context(), note(result), warnings)
	return result
}

// beginNote returns the function that describes a command at its end. An error's text may quote a secret, and
// is left out.
func beginNote(cmd *cobra.Command) func(error) history.Note {
	began := time.Now()
	return func(err error) history.Note {
		return history.Note{
			ID: rand.Text(), Kind: history.Command, Seconds: time.Since(began).Seconds(), Failed: err != nil,
			Message: fmt.Sprintf("%.1000s", publicCommandLine(cmd)), Detail: "from " + description.Author(),
		}
	}
}

// machineOrFile matches [USER@]HOST[:PORT] and plain paths, but no URL and no password.
var machineOrFile = regexp.MustCompile(`^([\w.-]+@)?([\w./-]+|\[[\da-fA-F:]+\])(:\d+)?$`)

// publicCommandLine shows only the values that are known to be no secrets.
func publicCommandLine(cmd *cobra.Command) string {
	const hidden = "..."
	machines := func(list string) string {
		names := strings.Split(list, ",")
		for _, name := range names {
			if !machineOrFile.MatchString(strings.TrimSpace(name)) {
				return hidden
			}
		}
		return list
	}
	words := []string{"sheepctl cluster", cmd.Name()}
	for _, arg := range cmd.Flags().Args() {
		words = append(words, machines(arg))
	}
	cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
		list, isList := f.Value.(pflag.SliceValue)
		switch name := "--" + f.Name; {
		case !f.Changed:
		case f.Value.Type() == "bool" && f.Value.String() == "true":
			words = append(words, name)
		case f.Value.Type() == "bool", f.Value.Type() == "duration":
			words = append(words, name+"="+f.Value.String())
		case f.Name == "servers", f.Name == "workers", f.Name == "file":
			words = append(words, name, machines(strings.Trim(strings.ReplaceAll(f.Value.String(), `"`, ""), "[]")))
		case f.Name == "set" && isList:
			for _, setting := range list.GetSlice() {
				words = append(words, name, setting[:strings.Index(setting, "=")+1]+hidden)
			}
		default:
			words = append(words, name, hidden)
		}
	})
	return strings.Join(words, " ")
}
