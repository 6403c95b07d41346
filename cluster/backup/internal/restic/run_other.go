//go:build !linux

package restic

import "os/exec"

// runLimited sets no limits, because servers run only on Linux.
func runLimited(cmd *exec.Cmd) error { return cmd.Run() }

func cacheLimit() int64 { return maxCache }

func lockCache(string) (unlock func(), err error) { return func() {}, nil }
