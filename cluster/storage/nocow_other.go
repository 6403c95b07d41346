//go:build !linux

package storage

import "os"

func overwriteInPlace(*os.File) (refused, err error) { return nil, nil }
