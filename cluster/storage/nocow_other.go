//go:build !linux

package storage

import "os"

func overwriteInPlace(*os.File) error { return nil }
