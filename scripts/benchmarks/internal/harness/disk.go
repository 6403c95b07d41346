package harness

import (
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// The ioctls of linux/fs.h that stop all writing to a file system, and let it go on.
const (
	fiFreeze = 0xc0045877
	fiThaw   = 0xc0045878
)

// Disk is an ext4 file system of its own, in a file, that can be frozen. A
// guard, which no signal from the terminal reaches, thaws and unmounts it when
// this program ends, however it ends: nothing that waits for a frozen file
// system can be killed.
type Disk struct {
	Mount string

	frozen bool
	guard  *exec.Cmd
	life   io.WriteCloser // the guard acts when it is closed
}

const guardScript = `cat >/dev/null
fsfreeze --unfreeze "$1" 2>/dev/null
umount "$1" 2>/dev/null || { sleep 1; umount "$1" || umount --lazy "$1"; }`

// NewDisk makes and mounts one in dir. It needs root.
func NewDisk(dir string) (*Disk, error) {
	d := &Disk{Mount: filepath.Join(dir, "disk")}
	image := filepath.Join(dir, "image")
	if err := errors.Join(os.Mkdir(d.Mount, 0o700), os.WriteFile(image, nil, 0o600), os.Truncate(image, 1<<30)); err != nil {
		return nil, err
	}
	// It has the block size of a large disk, and leaves the kernel no inode tables to write later.
	mkfs := []string{"mkfs.ext4", "-q", "-b", "4096", "-E", "lazy_itable_init=0", image}
	for _, args := range [][]string{mkfs, {"mount", "-o", "loop", image, d.Mount}} {
		if out, err := exec.Command(args[0], args[1:]...).CombinedOutput(); err != nil {
			return nil, fmt.Errorf("%v: %w: %s", args, err, out)
		}
	}
	d.guard = exec.Command("sh", "-c", guardScript, "guard", d.Mount)
	d.guard.Stderr = os.Stderr
	d.guard.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	var err error
	if d.life, err = d.guard.StdinPipe(); err == nil {
		err = d.guard.Start()
	}
	if err != nil {
		return nil, errors.Join(err, unix.Unmount(d.Mount, 0))
	}
	return d, nil
}

func (d *Disk) control(request int) error {
	f, err := os.Open(d.Mount)
	if err != nil {
		return err
	}
	return errors.Join(unix.IoctlSetInt(int(f.Fd()), uint(request), 0), f.Close())
}

// Freeze returns when every write to the file system waits.
func (d *Disk) Freeze() error {
	if err := d.control(fiFreeze); err != nil {
		return fmt.Errorf("freeze %s: %w", d.Mount, err)
	}
	d.frozen = true
	return nil
}

// Thaw lets writes go on. It does nothing if they do.
func (d *Disk) Thaw() error {
	if !d.frozen {
		return nil
	}
	if err := d.control(fiThaw); err != nil {
		return fmt.Errorf("thaw %s: %w", d.Mount, err)
	}
	d.frozen = false
	return nil
}

// Written syncs the file system, and returns how many bytes its block device has got so far.
func (d *Disk) Written() (int64, error) {
	f, err := os.Open(d.Mount)
	if err != nil {
		return 0, err
	}
	defer f.Close()
	var mounted unix.Stat_t
	if err := errors.Join(unix.Syncfs(int(f.Fd())), unix.Fstat(int(f.Fd()), &mounted)); err != nil {
		return 0, fmt.Errorf("sync %s: %w", d.Mount, err)
	}
	path := fmt.Sprintf("/sys/dev/block/%d:%d/stat", unix.Major(mounted.Dev), unix.Minor(mounted.Dev))
	text, err := os.ReadFile(path)
	if err != nil {
		return 0, err
	}
	const writtenSectors, sectorSize = 6, 512
	fields := strings.Fields(string(text))
	if len(fields) <= writtenSectors {
		return 0, fmt.Errorf("%s has only %d fields", path, len(fields))
	}
	sectors, err := strconv.ParseInt(fields[writtenSectors], 10, 64)
	return sectors * sectorSize, err
}

// Close unmounts. The servers on it have ended.
func (d *Disk) Close() error {
	return errors.Join(d.life.Close(), d.guard.Wait())
}
