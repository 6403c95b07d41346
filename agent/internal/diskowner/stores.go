package diskowner

import (
	"context"

	"github.com/shepherd-project/shepherd/agent/host/diskspace"
	"github.com/shepherd-project/shepherd/agent/host/tree"
	"github.com/shepherd-project/shepherd/agent/internal/deletedpods"
	"github.com/shepherd-project/shepherd/agent/volume/deletedvolumes"
)

// Volumes returns the Store of the deleted claims' volumes in a directory.
func Volumes(cfg deletedvolumes.Config) Store {
	s := deletedvolumes.New(cfg)
	return Store{Dir: cfg.Dir, List: s.List, Erase: s.Erase, IsErasing: s.IsErasing, FollowsChanges: true}
}

// Logs returns the Store of the deleted pods' logs, which are on the disk of dir.
func Logs(dir string, pods *deletedpods.Store) Store {
	erase := func(_ context.Context, planned []diskspace.Kept) (tree.Usage, error) {
		return pods.Release(diskspace.Sum(planned)), nil
	}
	return Store{Dir: dir, List: pods.Kept, Erase: erase}
}
