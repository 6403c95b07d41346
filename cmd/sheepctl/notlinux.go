//go:build !linux

package main

import (
	"errors"
	"fmt"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericiooptions"

	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/apiclient"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/imagesend"
)

// linuxOnly takes the place of a command that runs the agent's code.
func linuxOnly(name string) *cobra.Command {
	return &cobra.Command{
		Use: name, Short: "Available on Linux only", DisableFlagParsing: true,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return fmt.Errorf("%s needs Linux: run it on a machine of the cluster", cmd.CommandPath())
		},
	}
}

func newNetworkCommand(*apiclient.Client, genericiooptions.IOStreams) *cobra.Command {
	return linuxOnly("network")
}

var errNoImageStore = errors.New("only Linux machines have an image store: give --namespace, --all-nodes, --nodes or --selector")

func listHere(string, string, genericiooptions.IOStreams) error { return errNoImageStore }

func removeHere(string, []string, genericiooptions.IOStreams) error { return errNoImageStore }

func importHere(*cobra.Command, localImport, genericiooptions.IOStreams) error {
	return errNoImageStore
}

func exportHere(string, string) (imagesend.Export, error) { return imagesend.Export{}, errNoImageStore }
