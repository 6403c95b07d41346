package cloud

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

type disk struct {
	path   string
	block  bool
	node   string // empty while detached
	serial string
	device *os.File
	// revoked devices stay open, so that their numbers are not reused while a node may refer to them.
	revoked []*os.File
	staged  map[string]*staging // by node
}

// create also formats the disk, so the driver's image needs no programs.
func (d *disk) create(size int64, source *disk) error {
	if source != nil {
		if err := run("cp", source.path, d.path); err != nil {
			return err
		}
		return d.grow(size)
	}
	if err := errors.Join(os.WriteFile(d.path, nil, 0o600), os.Truncate(d.path, size)); err != nil || d.block {
		return err
	}
	return run("mkfs.ext4", "-q", "-b", "4096", "-e", "remount-ro", d.path)
}

// grow enlarges the disk, and its file system if it is detached.
func (d *disk) grow(size int64) error {
	if info, err := os.Stat(d.path); err != nil || info.Size() >= size {
		return err
	}
	if err := os.Truncate(d.path, size); err != nil || d.block || d.node != "" {
		return err
	}
	return run("resize2fs", "-f", d.path)
}

func run(program string, args ...string) error {
	if out, err := exec.Command(program, args...).CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %s", program, err, out)
	}
	return nil
}

// plug binds the disk to a free loop device.
func (d *disk) plug() error {
	file, err := os.OpenFile(d.path, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer file.Close()
	control, err := os.Open("/dev/loop-control")
	if err != nil {
		return err
	}
	defer control.Close()
	for {
		n, err := unix.IoctlRetInt(int(control.Fd()), unix.LOOP_CTL_GET_FREE)
		if err != nil {
			return fmt.Errorf("find a free loop device: %w", err)
		}
		device, err := os.OpenFile(fmt.Sprintf("/dev/loop%d", n), os.O_RDWR, 0)
		if err != nil {
			return err
		}
		err = unix.IoctlLoopConfigure(int(device.Fd()), &unix.LoopConfig{Fd: uint32(file.Fd()), Info: unix.LoopInfo64{Flags: unix.LO_FLAGS_AUTOCLEAR}})
		if err == nil {
			d.device = device
			return nil
		}
		device.Close()
		if err != unix.EBUSY { // another process took it first
			return fmt.Errorf("configure %s: %w", device.Name(), err)
		}
	}
}

// unplug releases the device of an unstaged disk. An exclusive open fails while any mount namespace
// has it mounted, which finds leaks that the node's own mount table does not show. The kernel
// dismantles namespaces asynchronously, hence the retries.
func (d *disk) unplug() error {
	for deadline := time.Now().Add(15 * time.Second); ; time.Sleep(10 * time.Millisecond) {
		exclusive, err := os.OpenFile(d.device.Name(), os.O_EXCL, 0)
		if err == nil {
			err = errors.Join(exclusive.Close(), d.device.Sync(), d.device.Close())
			d.device = nil
			return err
		}
		if time.Now().After(deadline) {
			return errors.Join(violation("unstaged, but still mounted somewhere: %v", err), d.revoke())
		}
	}
}

// revoke makes I/O through the device fail, by shrinking it to less than a file system block.
// One sector remains because older kernels do not check the bounds of an empty device.
func (d *disk) revoke() error {
	device := d.device
	d.device, d.revoked = nil, append(d.revoked, device)
	if err := unix.IoctlLoopSetStatus64(int(device.Fd()), &unix.LoopInfo64{Sizelimit: 512, Flags: unix.LO_FLAGS_AUTOCLEAR}); err != nil {
		return fmt.Errorf("shrink %s: %w", device.Name(), err)
	}
	return nil
}

func (d *disk) close() (err error) {
	for _, device := range append(d.revoked, d.device) {
		if device != nil {
			err = errors.Join(err, device.Close())
		}
	}
	return err
}

// LoopDevices lists the loop devices of this machine whose files are below dir.
func LoopDevices(dir string) (found []string) {
	paths, _ := filepath.Glob("/sys/block/loop*/loop/backing_file") // the pattern is valid
	for _, path := range paths {
		if file, err := os.ReadFile(path); err == nil && strings.HasPrefix(string(file), dir+"/") {
			found = append(found, strings.Split(path, "/")[3]+" on "+strings.TrimSpace(string(file)))
		}
	}
	return found
}
