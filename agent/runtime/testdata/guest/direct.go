package main

import (
	"errors"
	"os"
	"syscall"
)

// direct reads the first 4096 bytes of a device once and writes them twice, without the page cache.
func direct(path string) error {
	f, err := os.OpenFile(path, os.O_RDWR|syscall.O_DIRECT, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	page, err := syscall.Mmap(-1, 0, 4096, syscall.PROT_READ|syscall.PROT_WRITE, syscall.MAP_ANON|syscall.MAP_PRIVATE)
	if err != nil {
		return err
	}
	_, read := f.ReadAt(page, 0)
	_, first := f.WriteAt(page, 0)
	_, second := f.WriteAt(page, 0)
	return errors.Join(read, first, second)
}
