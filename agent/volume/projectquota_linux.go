package volume

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"unsafe"

	"golang.org/x/sys/unix"
)

// The kernel's interface to project quotas, which golang.org/x/sys does not have: all files
// below a directory belong to a project, and the file system counts what a project takes.
const (
	getFlags = 0x801c581f // FS_IOC_FSGETXATTR
	setFlags = 0x401c5820 // FS_IOC_FSSETXATTR

	inheritProject = 0x200 // FS_XFLAG_PROJINHERIT

	projectQuota  = 2
	setLimits     = 0x800008<<8 | projectQuota // Q_SETQUOTA
	getState      = 0x5805<<8 | projectQuota   // Q_XGETQSTAT
	stateEnforced = 1 << 5                     // FS_QUOTA_PDQ_ENFD
	limitBytes    = 1                          // QIF_BLIMITS

	quotaBlock = 1024
	// firstProject keeps the numbers apart from those that an administrator would choose.
	firstProject = 0x5e000000
)

// fileFlags is struct fsxattr.
type fileFlags struct {
	flags, extentSize, extents, project, copyExtentSize uint32
	_                                                   [8]byte
}

// diskLimits is struct if_dqblk.
type diskLimits struct {
	hardBlocks, softBlocks, bytes, hardFiles, softFiles, files, blockTime, fileTime uint64
	valid                                                                           uint32
	_                                                                               uint32
}

var errNotEnforced = errors.New("quotas are off; mount the file system with the option prjquota")

// limitSize holds the directory name in parent to a size. The caller excludes other calls.
func limitSize(parent, name string, size int64) error {
	dir, err := os.Open(filepath.Join(parent, name))
	if err != nil {
		return err
	}
	defer dir.Close()
	var state [256]byte
	if err := quota(dir, getState, 0, unsafe.Pointer(&state)); err != nil {
		return fmt.Errorf("state of quotas: %w", err)
	}
	if enforced := *(*uint16)(unsafe.Pointer(&state[2])); enforced&stateEnforced == 0 {
		return errNotEnforced
	}
	flags, err := flagsOf(dir)
	if err != nil {
		return err
	}
	if flags.project < firstProject {
		if flags.project, err = freeProject(parent); err != nil {
			return err
		}
	}
	limits := diskLimits{hardBlocks: uint64(size+quotaBlock-1) / quotaBlock, valid: limitBytes}
	limits.softBlocks = limits.hardBlocks
	if err := quota(dir, setLimits, flags.project, unsafe.Pointer(&limits)); err != nil {
		return fmt.Errorf("set quota: %w", err)
	}
	flags.flags |= inheritProject
	return control(dir, setFlags, unsafe.Pointer(flags))
}

// freeProject returns a number that no directory in parent has.
func freeProject(parent string) (uint32, error) {
	entries, err := os.ReadDir(parent)
	if err != nil {
		return 0, err
	}
	free := uint32(firstProject)
	for _, e := range entries {
		if !e.IsDir() {
			continue
		}
		dir, err := os.Open(filepath.Join(parent, e.Name()))
		if errors.Is(err, os.ErrNotExist) {
			continue // it has just been removed
		}
		if err != nil {
			return 0, err
		}
		flags, err := flagsOf(dir)
		dir.Close()
		if err != nil {
			return 0, err
		}
		free = max(free, flags.project+1)
	}
	return free, nil
}

func flagsOf(dir *os.File) (*fileFlags, error) {
	flags := &fileFlags{}
	return flags, control(dir, getFlags, unsafe.Pointer(flags))
}

func control(dir *os.File, request uintptr, arg unsafe.Pointer) error {
	if _, _, errno := unix.Syscall(unix.SYS_IOCTL, dir.Fd(), request, uintptr(arg)); errno != 0 {
		return fmt.Errorf("project of %s: %w", dir.Name(), errno)
	}
	return nil
}

func quota(dir *os.File, command uintptr, project uint32, arg unsafe.Pointer) error {
	if _, _, errno := unix.Syscall6(unix.SYS_QUOTACTL_FD, dir.Fd(), command, uintptr(project), uintptr(arg), 0, 0); errno != 0 {
		return errno
	}
	return nil
}
