package network

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/hashicorp/go-hclog"
	"golang.org/x/sys/unix"
)

// tableSize is the two sysctls.
type tableSize struct{ limit, buckets int }

func readTableSize(t *testing.T, sysctls string) tableSize {
	t.Helper()
	limit, errLimit := readNumber(filepath.Join(sysctls, "nf_conntrack_max"))
	buckets, errBuckets := readNumber(filepath.Join(sysctls, "nf_conntrack_buckets"))
	check(t, errLimit, errBuckets)
	return tableSize{limit, buckets}
}

// The real sysctls hold for the whole machine, so a directory stands in for them.
func TestConntrackTableOnlyGrows(t *testing.T) {
	for name, c := range map[string]struct {
		cores        int
		before, want tableSize
	}{
		"1 GB":               {1, tableSize{8192, 8192}, tableSize{131072, 32768}},
		"4 GB":               {2, tableSize{65536, 65536}, tableSize{131072, 65536}},
		"many cores":         {16, tableSize{262144, 262144}, tableSize{524288, 262144}},
		"very many cores":    {256, tableSize{262144, 65536}, tableSize{1048576, 262144}},
		"raised by its user": {2, tableSize{500000, 8192}, tableSize{500000, 8192}},
		"without a limit":    {2, tableSize{0, 8192}, tableSize{0, 8192}},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			for file, value := range map[string]int{"nf_conntrack_max": c.before.limit, "nf_conntrack_buckets": c.before.buckets} {
				check(t, os.WriteFile(filepath.Join(dir, file), []byte(strconv.Itoa(value)+"\n"), 0o644))
			}
			limit, err := growTable(dir, conntrackEntriesFor(c.cores))
			if got := readTableSize(t, dir); got != c.want || limit != c.want.limit || err != nil {
				t.Errorf("the sysctls are %+v, want %+v; the call has returned %d, %v", got, c.want, limit, err)
			}
		})
	}
	if _, err := growTable(t.TempDir(), minEntries); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("without conntrack: %v", err)
	}
}

// Outside the first network namespace, not even root can write the sysctls. A sealed file behaves like that.
func TestReadOnlyConntrackLimitOnlyWarns(t *testing.T) {
	fd, err := unix.MemfdCreate("sysctl", unix.MFD_ALLOW_SEALING|unix.MFD_CLOEXEC)
	check(t, err)
	defer unix.Close(fd)
	_, errWrite := unix.Write(fd, []byte("8192\n"))
	_, errSeal := unix.FcntlInt(uintptr(fd), unix.F_ADD_SEALS, unix.F_SEAL_WRITE|unix.F_SEAL_SHRINK)
	dir, sealed := t.TempDir(), "/proc/self/fd/"+strconv.Itoa(fd)
	check(t, errWrite, errSeal, os.Symlink(sealed, dir+"/nf_conntrack_max"), os.Symlink(sealed, dir+"/nf_conntrack_buckets"))

	var log strings.Builder
	tuning := &kernelTuning{nodeNamespace: &nodeNamespace{}, logger: hclog.New(&hclog.LoggerOptions{Output: &log})}
	for range 2 {
		tuning.growConntrackTable(dir)
	}
	if strings.Count(log.String(), "nf_conntrack_max to 131072 on the host") != 1 || !strings.Contains(log.String(), "limit=8192") {
		t.Errorf("the log says %q", log.String())
	}
}
