package metrics

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/shepherd-project/shepherd/agent/runtime/cgroup"
)

// diskReader reads the block I/O of containers; see runtime.Runtime.
type diskReader interface {
	IO(podUID, container string) (map[string]cgroup.DiskIO, error)
	CountIO(podUID string, devices []string) error
}

var diskSeries = []struct {
	name, help string
	value      func(cgroup.DiskIO) uint64
}{
	{"container_fs_reads_total", "Reads from a block device.", func(d cgroup.DiskIO) uint64 { return d.Reads }},
	{"container_fs_reads_bytes_total", "Bytes read from a block device.", func(d cgroup.DiskIO) uint64 { return d.ReadBytes }},
	{"container_fs_writes_total", "Writes to a block device.", func(d cgroup.DiskIO) uint64 { return d.Writes }},
	{"container_fs_writes_bytes_total", "Bytes written to a block device. Cgroup v1 counts only direct and synced writes.", func(d cgroup.DiskIO) uint64 { return d.WrittenBytes }},
}

// writeDisks writes the block I/O of containers. The other metrics are still served after a failure.
func (c *containerMetrics) writeDisks(out *bytes.Buffer, all []sample) {
	if len(all) == 0 {
		return
	}
	paths, physical := listDisks(c.sysfs)
	if err := c.disks.CountIO(all[0].podUID, physical); err != nil {
		fmt.Fprintf(out, "# Disk metrics may be incomplete: %q\n", err)
	}
	counted := make([]map[string]cgroup.DiskIO, len(all))
	for i := range all {
		var err error
		if counted[i], err = c.disks.IO(all[i].podUID, all[i].status.Name); err != nil {
			fmt.Fprintf(out, "# Disk metrics of a container are unavailable: %q\n", err)
		}
	}
	for _, s := range diskSeries {
		writeHead(out, s.name, "counter", s.help)
		for i := range all {
			for _, device := range slices.Sorted(maps.Keys(counted[i])) {
				fmt.Fprintf(out, "%s{%s,device=%q} %d\n", s.name, all[i].labels, cmp.Or(paths[device], device), s.value(counted[i][device]))
			}
		}
	}
}

// listDisks returns the path in /dev of each disk by its "MAJOR:MINOR", and the disks that are
// not empty, hidden, or backed by a file or by memory.
func listDisks(sysfs string) (paths map[string]string, physical []string) {
	paths = map[string]string{}
	dirs, _ := filepath.Glob(sysfs + "/block/*") // fails only for a malformed pattern
	for _, dir := range dirs {
		read := func(file string) string {
			text, _ := os.ReadFile(filepath.Join(dir, file)) // the disk may have just gone
			return strings.TrimSpace(string(text))
		}
		name, device := filepath.Base(dir), read("dev")
		if device == "" {
			continue
		}
		paths[device] = "/dev/" + strings.ReplaceAll(name, "!", "/")
		virtual := slices.ContainsFunc([]string{"loop", "ram", "zram"}, func(prefix string) bool { return strings.HasPrefix(name, prefix) })
		if !virtual && read("size") != "0" && read("hidden") != "1" {
			physical = append(physical, device)
		}
	}
	return paths, physical
}
