//go:build unix

package kubeconfig

import (
	"os"
	"syscall"
)

// keepOwner gives f the owner of the file that it replaces, who could not read it after a run under sudo.
func keepOwner(f *os.File, replaced string) error {
	if info, err := os.Stat(replaced); err == nil && os.Geteuid() == 0 {
		owner := info.Sys().(*syscall.Stat_t)
		return f.Chown(int(owner.Uid), int(owner.Gid))
	}
	return nil
}
