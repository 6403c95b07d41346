// Package goversion names the two versions of Go that the gates select. Each stands in a file, which scripts read too.
package goversion

import (
	_ "embed" // for go:embed
	"go/version"
	"strings"
)

var (
	//go:embed pinned
	pinned string
	//go:embed newest
	newest string
)

// Pinned is the version for the deterministic simulation and for earlier releases. It is a release of go.mod's version.
func Pinned() string { return strings.TrimSpace(pinned) }

// Newest is the latest release of Go that the project knows.
func Newest() string { return strings.TrimSpace(newest) }

// Upgrade returns the variables with which the go command of a version switches to Newest.
// A version that is at least as new needs none.
func Upgrade(installed string) []string {
	if version.Compare(installed, Newest()) >= 0 {
		return nil
	}
	return []string{"GOTOOLCHAIN=" + Newest()}
}
