package main

import (
	"slices"

	"github.com/spf13/cobra"
	"k8s.io/klog/v2"
)

// hideLibraryLogs keeps the log lines of client-go from the users of Shepherd's own commands, unless they give -v.
// kubectl's commands keep them, because port-forward and others report errors that way. Call it before the others are added.
func hideLibraryLogs(root *cobra.Command) {
	kubectl := slices.Clone(root.Commands())
	before := root.PersistentPreRunE
	root.PersistentPreRunE = func(cmd *cobra.Command, args []string) error {
		top := cmd
		for top.HasParent() && top.Parent() != root {
			top = top.Parent()
		}
		if !slices.Contains(kubectl, top) && !cmd.Flags().Changed("v") {
			klog.SetLogger(klog.Logger{}) // the zero value discards
		}
		return before(cmd, args)
	}
}
