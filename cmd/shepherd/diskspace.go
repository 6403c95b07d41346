package main

import (
	"context"
	"errors"
	"path/filepath"

	"github.com/shepherd-project/shepherd/agent/host/disks"
	"github.com/shepherd-project/shepherd/agent/host/diskspace"
	"github.com/shepherd-project/shepherd/agent/host/tree"
	"github.com/shepherd-project/shepherd/cluster/storage"
	"github.com/shepherd-project/shepherd/cmd/shepherd/internal/logspace"
)

// makeSpace asks this machine's agent for free bytes on the disk of the data directory. The agent may be another process.
// It takes such requests in its directory of images.
func (s *settings) makeSpace(ctx context.Context, bytes int64) error {
	images := filepath.Join(s.DataDir, "images")
	if !disks.Same(images, s.DataDir) {
		return nil // the backup measures the disk again, and says what is missing
	}
	request := diskspace.Request{Purpose: diskspace.Essential, Size: tree.Usage{Bytes: bytes}, IsUnattended: true}
	return disks.Remote{}.Ask(ctx, images, request)
}

// lendReserve lets a server start on a full disk.
func lendReserve(dataDir string) error {
	if has, err := storage.HasState(dataDir); !has {
		return err
	}
	lock, err := storage.Lock(dataDir)
	if err != nil {
		return err
	}
	return errors.Join(logspace.Lend(filepath.Join(dataDir, storage.LogFile)), lock.Close())
}
