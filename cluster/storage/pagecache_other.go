//go:build !linux

package storage

import "os"

func dropCache(string) {}

func dropRange(*os.File, int64, int64) {}

func syncData(f *os.File) error { return f.Sync() }

func writeBack(string) {}

func readSingly(*os.File) {}
