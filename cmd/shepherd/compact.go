package main

import (
	"fmt"
	"io"
	"path/filepath"

	"github.com/shepherd-project/shepherd/cluster/storage"
	"github.com/shepherd-project/shepherd/cmd/shepherd/internal/logspace"
)

// compact rewrites the Raft log of this machine's stopped server.
func compact(s *settings, stdout io.Writer) error {
	before, after, err := storage.Compact(s.DataDir)
	if err != nil {
		return err
	}
	// The new file has no free pages, and the disk may be full by the next start.
	if err := logspace.TopUp(filepath.Join(s.DataDir, storage.LogFile)); err != nil {
		if _, err := fmt.Fprintf(stdout, "Warning: no disk space is reserved for the Raft log, so keep some free: %v\n", err); err != nil {
			return err
		}
	}
	_, err = fmt.Fprintf(stdout, "Raft log in %s: %d bytes before, %d bytes after\n", s.DataDir, before, after)
	return err
}
