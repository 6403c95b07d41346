package volume

import (
	"context"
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
	getQuota      = 0x800007<<8 | projectQuota // Q_GETQUOTA
	setQuota      = 0x800008<<8 | projectQuota // Q_SETQUOTA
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

// A project with a hard limit and no soft one has all files of its directory. Any other may lack those that were
// there before the file system had quotas, and the kernel refuses to rename or link such a file. A mark in the
// volume could not say this, because it would be copied to disks where it is wrong.
func (l *diskLimits) coversTree() bool { return l.hardBlocks > 0 && l.softBlocks == 0 }

// project is a directory that has a project of its own.
type project struct {
	dir    *os.File
	number uint32
	// isWhole says that all files below dir are in it.
	isWhole bool
}

// openProject gives the directory name in parent a project, unless it has one. The caller excludes other calls,
// and closes the directory.
func openProject(parent, name string) (_ *project, err error) {
	dir, err := os.Open(filepath.Join(parent, name))
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			dir.Close()
		}
	}()
	if err := checkEnforced(dir); err != nil {
		return nil, err
	}
	flags, err := flagsOf(dir)
	if err != nil {
		return nil, err
	}
	if flags.project >= firstProject {
		limits, err := limitsOf(dir, flags.project)
		return &project{dir, flags.project, limits.coversTree()}, err
	}
	number, err := freeProject(parent)
	if err != nil {
		return nil, err
	}
	if err := setLimits(dir, number, diskLimits{}); err != nil { // the number may be that of an erased volume
		return nil, err
	}
	return &project{dir: dir, number: number}, joinProject(dir, number, true)
}

// limit holds the whole tree to a size. If some files cannot join the project, it still holds the others.
func (p *project) limit(ctx context.Context, size int64, isInUse bool) (err error) {
	limits := diskLimits{hardBlocks: blocksOf(size)}
	if !p.isWhole {
		if err := setLimits(p.dir, p.number, diskLimits{}); err != nil { // the files may exceed an earlier limit
			return err
		}
		if err = joinTree(ctx, p.dir, p.number, isInUse); err != nil {
			limits.softBlocks = limits.hardBlocks // so the next mount tries again
		}
	}
	return errors.Join(err, setLimits(p.dir, p.number, limits))
}

// raiseLimit gives a directory that a project holds to a smaller size this one. It changes no other directory.
func raiseLimit(path string, size int64) error {
	dir, err := os.Open(path)
	if err != nil {
		return err
	}
	defer dir.Close()
	if checkEnforced(dir) != nil {
		return nil // the first mount has said so
	}
	flags, err := flagsOf(dir)
	if err != nil || flags.project < firstProject {
		return err
	}
	limits, err := limitsOf(dir, flags.project)
	if err != nil || limits.hardBlocks == 0 || limits.hardBlocks >= blocksOf(size) {
		return err
	}
	raised := diskLimits{hardBlocks: blocksOf(size)}
	if !limits.coversTree() {
		raised.softBlocks = raised.hardBlocks
	}
	return setLimits(dir, flags.project, raised)
}

func limitsOf(dir *os.File, project uint32) (limits diskLimits, err error) {
	err = quota(dir, getQuota, project, unsafe.Pointer(&limits))
	if err != nil && !errors.Is(err, unix.ENOENT) { // XFS keeps no entry for a project without limits and files
		return limits, fmt.Errorf("read quota: %w", err)
	}
	return limits, nil
}

func checkEnforced(dir *os.File) error {
	var state [256]byte
	if err := quota(dir, getState, 0, unsafe.Pointer(&state)); err != nil {
		return fmt.Errorf("state of quotas: %w", err)
	}
	if enforced := *(*uint16)(unsafe.Pointer(&state[2])); enforced&stateEnforced == 0 {
		return errNotEnforced
	}
	return nil
}

func blocksOf(size int64) uint64 { return uint64(size+quotaBlock-1) / quotaBlock }

func setLimits(dir *os.File, project uint32, limits diskLimits) error {
	limits.valid = limitBytes
	if err := quota(dir, setQuota, project, unsafe.Pointer(&limits)); err != nil {
		return fmt.Errorf("set quota: %w", err)
	}
	return nil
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
