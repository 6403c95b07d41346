//go:build !linux

package storage

import "os"

func dropCache(string) {}

func dropRange(*os.File, int64, int64) {}

func startWriteback(*os.File, int64, int64) {}

func writeBack(string) {}
