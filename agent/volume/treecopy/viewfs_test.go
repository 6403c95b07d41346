package treecopy

import (
	"os"
	"testing"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/host/disktest"
)

// The kernel stops asking after ENOSYS, so that response must neither come too early, nor be missing.
func TestViewEndsRequestsForXattrsWhenNoneRemain(t *testing.T) {
	const top, fileA, fileB = fuse.FUSE_ROOT_ID, fuse.FUSE_ROOT_ID + 1, fuse.FUSE_ROOT_ID + 2
	const name, ample = "trusted.note", 100
	type request struct {
		node   uint64
		buffer int
		want   fuse.Status
	}
	for scenario, c := range map[string]struct {
		marked   []string
		requests []request
	}{
		"no attribute": {nil, []request{{fileA, ample, fuse.ENOSYS}}},
		"only the top has one": {[]string{"."}, []request{
			{fileA, ample, fuse.OK},
			{top, 0, fuse.ERANGE}, // this tells only the size
			{fileA, ample, fuse.OK},
			{top, ample, fuse.OK},
			{top, ample, fuse.OK},
			{fileA, ample, fuse.ENOSYS},
		}},
		"a file has one": {[]string{".", "b"}, []request{{top, ample, fuse.OK}, {fileA, ample, fuse.OK}, {fileB, ample, fuse.OK}}},
	} {
		t.Run(scenario, func(t *testing.T) {
			f := newFixture(t, disktest.Mount(t, "tmpfs", 1<<20))
			must(t, os.WriteFile(f.at("a"), nil, 0o600), os.WriteFile(f.at("b"), nil, 0o600))
			for _, path := range c.marked {
				must(t, unix.Setxattr(f.at(path), name, []byte("kept"), 0))
			}
			_, err := Serve(t.Context(), f.Request, func(_ Result, views []*View) error {
				for mount := range 2 {
					fs := views[0].FileSystem()
					for i, r := range c.requests {
						if _, got := fs.ListXAttr(nil, &fuse.InHeader{NodeId: r.node}, make([]byte, r.buffer)); got != r.want {
							t.Errorf("mount %d, request %d: status %v, want %v", mount, i, got, r.want)
						}
					}
				}
				return nil
			})
			must(t, err)
		})
	}
}

func TestKernelCachesFilesButNoDirectories(t *testing.T) {
	var fs viewFS
	if got := fs.Open(nil, new(fuse.OpenIn), new(fuse.OpenOut)); got != fuse.ENOSYS {
		t.Errorf("a file: status %v, want ENOSYS", got)
	}
	var dir fuse.OpenOut
	if got := fs.OpenDir(nil, new(fuse.OpenIn), &dir); got != fuse.OK || dir.OpenFlags != 0 {
		t.Errorf("a directory: status %v with flags %#x, want OK without flags", got, dir.OpenFlags)
	}
}
