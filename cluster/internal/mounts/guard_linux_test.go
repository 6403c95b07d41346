package mounts

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/hashicorp/go-hclog"

	"github.com/shepherd-project/shepherd/cluster/pki"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

func TestMountOnAParentCoversTheDataDisk(t *testing.T) {
	testenv.Root(t)
	dir := t.TempDir()
	for _, point := range []string{dir, filepath.Dir(dir)} {
		if err := syscall.Mount("shepherd-test", point, "tmpfs", 0, ""); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() {
			if err := syscall.Unmount(point, syscall.MNT_DETACH); err != nil {
				t.Error(err)
			}
		})
	}
	if err := Guard(dir, hclog.NewNullLogger()); !errors.Is(err, errCovered) {
		t.Errorf("Guard = %v, want errCovered", err)
	}
}

func TestStartWithoutTheDataDisk(t *testing.T) {
	testenv.Root(t)
	for name, c := range map[string]struct {
		below              string // the data directory's path on the disk
		hiddenKey, diskKey string
		mounted, unmounted string // the refusals
	}{
		"bare mount point":        {diskKey: "a", unmounted: "not mounted"},
		"below the mount point":   {below: "lib/shepherd", diskKey: "a", unmounted: "not mounted"},
		"old copy beneath":        {below: "shepherd", hiddenKey: "a", diskKey: "a", unmounted: "outdated copy"},
		"other server beneath":    {hiddenKey: "b", diskKey: "a"},
		"empty mount on a parent": {below: "lib/shepherd", hiddenKey: "a", mounted: "covers the directory"},
		"empty mount on top":      {hiddenKey: "a", mounted: "covers the directory"},
	} {
		t.Run(name, func(t *testing.T) {
			point := t.TempDir()
			dir := filepath.Join(point, c.below)
			must := func(err error) {
				t.Helper()
				if err != nil {
					t.Fatal(err)
				}
			}
			writeKey := func(key string) {
				if key != "" {
					must(pki.WriteFile(filepath.Join(dir, serverKeyFile), []byte(key)))
				}
			}
			start := func(want string) {
				t.Helper()
				err := Guard(dir, hclog.NewNullLogger())
				if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
					t.Errorf("start = %v, want %q", err, want)
				}
			}
			writeKey(c.hiddenKey)
			must(syscall.Mount("shepherd-test", point, "tmpfs", 0, ""))
			writeKey(c.diskKey)
			start(c.mounted)
			start(c.mounted)
			must(syscall.Unmount(point, syscall.MNT_DETACH))
			start(c.unmounted)
			must(pki.WriteFile(filepath.Join(dir, overrideFile), nil))
			start("")
			must(os.RemoveAll(filepath.Join(dir, overrideFile)))
			start("")
		})
	}
}
