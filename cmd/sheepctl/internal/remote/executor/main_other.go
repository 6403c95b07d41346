//go:build !linux

package executor

import "errors"

// Main fails, because machines run Linux.
func Main([]string) error { return errors.New("the executor needs Linux") }
