//go:build !linux

package storage

func raiseIOPriority() (restore func()) { return func() {} }
