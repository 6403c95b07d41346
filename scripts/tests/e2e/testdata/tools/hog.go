package main

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"runtime"
	"syscall"
	"time"
)

// hog takes all that it gets of a resource, without end.
func hog(resource, path string) error {
	switch resource {
	case "cpu":
		runtime.GOMAXPROCS(16)
		for range 16 {
			go func() {
				for {
				}
			}()
		}
		select {}
	case "memory":
		var held [][]byte
		for {
			held = append(held, bytes.Repeat([]byte{1}, 16<<20))
		}
	case "80MiB-after": // a slow leak
		delay, err := time.ParseDuration(path)
		if err != nil {
			return err
		}
		time.Sleep(delay)
		held := bytes.Repeat([]byte{1}, 80<<20)
		time.Sleep(time.Hour)
		runtime.KeepAlive(held)
		return nil
	case "disk":
		return hogDisk(path)
	case "200MiB": // in about four seconds
		return writeSteadily(path, 200)
	}
	return fmt.Errorf("unknown resource %q", resource)
}

func writeSteadily(path string, mebibytes int) error {
	f, err := os.Create(path)
	block := bytes.Repeat([]byte{1}, 1<<20)
	for i := 0; i < mebibytes && err == nil; i++ {
		time.Sleep(20 * time.Millisecond)
		_, err = f.Write(block)
	}
	return errors.Join(err, f.Close(), errors.New("the write has ended"))
}

// hogDisk fills the disk, and then overwrites its file again and again.
func hogDisk(path string) error {
	f, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY, 0o600)
	block := bytes.Repeat([]byte{1}, 1<<20)
	for at := int64(0); err == nil; {
		var n int
		n, err = f.WriteAt(block, at)
		if at += int64(n); errors.Is(err, syscall.ENOSPC) {
			at, err = 0, f.Sync()
		}
	}
	return err
}
