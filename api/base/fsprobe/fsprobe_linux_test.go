package fsprobe

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/moby/sys/mountinfo"

	_ "github.com/shepherd-project/shepherd/scripts/testenv"
)

func TestOnlyPathsThroughFUSEAreProbed(t *testing.T) {
	dir, err := filepath.EvalSymlinks(t.TempDir())
	err = errors.Join(err, os.Symlink("nas/films", dir+"/relative"), os.Symlink(dir+"/relative", dir+"/absolute"),
		os.Symlink("loop", dir+"/loop"))
	if err != nil {
		t.Fatal(err)
	}
	table := []*mountinfo.Info{
		{Mountpoint: "/", FSType: "fuse.root"}, {Mountpoint: dir + "/nas", FSType: "fuse.rclone"}, {Mountpoint: dir + "/nfs", FSType: "nfs4"},
	}
	for name, want := range map[string]bool{
		"nas": true, "nas/a/b": true, "relative": true, "absolute/a": true, ".": false, "nas2": false, "nfs/a": false, "loop": false,
	} {
		if got := crossesFUSE(table, dir+"/"+name); got != want {
			t.Errorf("%s: %v", name, got)
		}
	}
}
