//go:build !linux

package storage

func dropCache(string) {}
