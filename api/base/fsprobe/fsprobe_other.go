//go:build !linux

package fsprobe

// Await returns at once, because no daemon runs here.
func Await(string, Call) {}
