package volume

import (
	"slices"
	"strings"
	"testing"

	"github.com/shepherd-project/shepherd/scripts/testenv"
)

func TestKernelIsAskedForTmpfsFlags(t *testing.T) {
	testenv.Root(t)
	if !refusesTmpfsFlag("noswap-of-a-later-kernel") || refusesTmpfsFlag("ro") {
		t.Error("the kernel's response is misread")
	}
}

func TestNoswapIsNotTriedWhereTheKernelLacksIt(t *testing.T) {
	m := newManager(t, &objects{})
	defer func(original func() bool) { hasNoswap = original }(hasNoswap)
	hasNoswap = func() bool { return false }
	setUp(t, m, podWith(memoryVolume("1Mi")))
	if options := tmpfsOptions(t, m.memoryDir("uid-1")); slices.Contains(options, "noswap") {
		t.Errorf("options %q", options)
	}
}

func TestSwapAreasOnDisks(t *testing.T) {
	const (
		header = "Filename\t\t\t\tType\t\tSize\t\tUsed\t\tPriority\n"
		zram   = "/dev/zram0                              partition\t8388604\t\t0\t\t100\n"
		file   = "/var/swap                               file\t\t204796\t\t0\t\t-2\n"
	)
	for _, harmless := range []string{"", header, header + zram} {
		if err := checkSwapAreas(harmless); err != nil {
			t.Errorf("%q: %v", harmless, err)
		}
	}
	if err := checkSwapAreas(header + zram + file); err == nil || !strings.HasSuffix(err.Error(), "swap area /var/swap") {
		t.Errorf("got %v", err)
	}
}
