//go:build !linux

package mounts

import "github.com/hashicorp/go-hclog"

// Guard passes: no server runs on this system, so none has a data disk here.
func Guard(string, hclog.Logger) error { return nil }

// Covered finds no mount.
func Covered(string) (point string, last uint64) { return "", 0 }
