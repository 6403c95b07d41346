//go:build !linux

package main

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericiooptions"

	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/apiclient"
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

func newImageListCommand(*string, genericiooptions.IOStreams) *cobra.Command {
	return linuxOnly("list")
}

func newImageRemoveCommand(*string, genericiooptions.IOStreams) *cobra.Command {
	return linuxOnly("rm")
}

func importHere(*cobra.Command, string, string, io.Reader, genericiooptions.IOStreams) error {
	return errors.New("only Linux machines have an image store: send the images to nodes with --all-nodes, --nodes or --selector")
}

func archiveDigests(context.Context, io.Reader) (map[string]string, error) {
	return nil, errors.New("only sheepctl for Linux reads image archives")
}
