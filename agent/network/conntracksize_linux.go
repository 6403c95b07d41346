package network

import (
	"errors"
	"io/fs"
	"path/filepath"
	"runtime"
	"strconv"
)

const netfilterSysctls = "/proc/sys/net/netfilter"

// These are kube-proxy's defaults. The kernel's own follow the memory: 8,192 entries for 1 GB, which 70 short
// connections a second fill. An entry takes memory only while it exists.
const (
	entriesPerCore   = 32 << 10
	minEntries       = 128 << 10
	maxEntries       = 1 << 20
	entriesPerBucket = 4
)

func conntrackEntriesFor(cores int) int {
	return min(max(cores*entriesPerCore, minEntries), maxEntries)
}

// growConntrackTable raises the table's limit. That holds for the whole machine, and the kernel refuses it outside the
// first network namespace, as in a system container.
func (k *kernelTuning) growConntrackTable(sysctls string) {
	var limit int
	err := k.inNode(func() (err error) {
		limit, err = growTable(sysctls, conntrackEntriesFor(runtime.NumCPU()))
		return err
	})
	notLoaded := errors.Is(err, fs.ErrNotExist)
	if err == nil || notLoaded || limit >= minEntries {
		return
	}
	k.tableSizeWarning.Do(func() {
		k.logger.Warn("the conntrack table is small, and cannot be enlarged from here: set the sysctl "+
			"net.netfilter.nf_conntrack_max to 131072 on the host", "limit", limit, "error", err)
	})
}

// growTable raises the sysctls in a directory, and lowers none. It returns the limit that holds afterwards.
func growTable(sysctls string, entries int) (limit int, err error) {
	limitPath := filepath.Join(sysctls, "nf_conntrack_max")
	limit, err = readNumber(limitPath)
	if unlimited := limit == 0; err != nil || unlimited || limit >= entries {
		return limit, err
	}
	bucketsErr := raiseSysctl(filepath.Join(sysctls, "nf_conntrack_buckets"), entries/entriesPerBucket)
	if err := raiseSysctl(limitPath, entries); err != nil {
		return limit, err
	}
	return entries, bucketsErr
}

// raiseSysctl leaves a higher value alone.
func raiseSysctl(path string, least int) error {
	value, err := readNumber(path)
	if err != nil || value >= least {
		return err
	}
	return writeSysctl(path, strconv.Itoa(least))
}
