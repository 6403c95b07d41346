package main

import (
	"fmt"

	"github.com/spf13/cobra"
)

// exactly is cobra.ExactArgs with an error that shows how the command is written.
func exactly(n int) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if len(args) != n {
			return usageError(cmd)
		}
		return nil
	}
}

// atLeastOne is the same for commands that take any number of names.
func atLeastOne(cmd *cobra.Command, args []string) error {
	if len(args) == 0 {
		return usageError(cmd)
	}
	return nil
}

func usageError(cmd *cobra.Command) error {
	return fmt.Errorf("usage: %s", cmd.UseLine())
}
