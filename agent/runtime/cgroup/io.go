package cgroup

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
)

// The files of cgroup v1 that count block I/O, with that of all groups below.
const (
	v1Bytes      = "blkio.throttle.io_service_bytes_recursive"
	v1Operations = "blkio.throttle.io_serviced_recursive"
)

// DiskIO is a group's I/O on one block device.
type DiskIO struct{ Reads, Writes, ReadBytes, WrittenBytes uint64 }

// IO returns the group's block I/O by device ("MAJOR:MINOR"). It is empty if the group has no
// I/O controller. Cgroup v1 does not count the writeback of the page cache.
func (g Group) IO() (map[string]DiskIO, error) {
	all := map[string]DiskIO{}
	var err error
	if g.Unified != "" {
		err = readIO(all, filepath.Join(g.Unified, "io.stat"), func(d *DiskIO) map[string]*uint64 {
			return map[string]*uint64{"rios": &d.Reads, "wios": &d.Writes, "rbytes": &d.ReadBytes, "wbytes": &d.WrittenBytes}
		})
	} else if dir := g.blkioDir(); dir != "" {
		err = errors.Join(
			readIO(all, filepath.Join(dir, v1Operations), func(d *DiskIO) map[string]*uint64 {
				return map[string]*uint64{"Read": &d.Reads, "Write": &d.Writes}
			}),
			readIO(all, filepath.Join(dir, v1Bytes), func(d *DiskIO) map[string]*uint64 {
				return map[string]*uint64{"Read": &d.ReadBytes, "Write": &d.WrittenBytes}
			}))
	}
	if err != nil {
		return nil, fmt.Errorf("read cgroup: %w", err)
	}
	return all, nil
}

func (g Group) blkioDir() string {
	if dir := controllerDir(g.V1, "blkio"); dir != "" {
		return dir
	}
	return controllerDir(g.Others, "blkio")
}

// readIO reads lines such as "8:0 Read 5" or "8:0 rios=5 wios=6" into the fields with those names.
func readIO(all map[string]DiskIO, path string, fieldsOf func(*DiskIO) map[string]*uint64) error {
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	for line := range strings.Lines(string(text)) {
		words := strings.Fields(strings.ReplaceAll(line, "=", " "))
		if len(words) < 3 { // the total of v1, or a device without I/O
			continue
		}
		disk := all[words[0]]
		fields := fieldsOf(&disk)
		for i := 1; i+1 < len(words); i++ {
			if field := fields[words[i]]; field != nil {
				if *field, err = strconv.ParseUint(words[i+1], 10, 64); err != nil {
					return fmt.Errorf("%s: %w", path, err)
				}
			}
		}
		all[words[0]] = disk
	}
	return err
}

// CountIO makes the kernel count the I/O of all groups on these devices ("MAJOR:MINOR"). With cgroup
// v1, recent kernels begin that only at a device's first throttling rule. So this gives g a rule
// without a limit. It does nothing with cgroup v2, or if g has no I/O controller.
func (g Group) CountIO(devices []string) error {
	dir := g.blkioDir()
	if dir == "" {
		return nil
	}
	counted, err := g.IO()
	if err != nil {
		return err
	}
	var errs []error
	for _, device := range devices {
		if _, ok := counted[device]; ok {
			continue
		}
		if err := write(filepath.Join(dir, "blkio.throttle.read_bps_device"), device+" 0"); err != nil && !errors.Is(err, fs.ErrNotExist) {
			errs = append(errs, fmt.Errorf("count the I/O of device %s: %w", device, err))
		}
	}
	return errors.Join(errs...)
}
