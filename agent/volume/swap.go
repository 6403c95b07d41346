package volume

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"
	"sync"

	"golang.org/x/sys/unix"
)

// hasNoswap asks the kernel once whether a tmpfs can be kept out of swap, as since Linux 6.4.
var hasNoswap = sync.OnceValue(func() bool { return !refusesTmpfsFlag("noswap") })

// refusesTmpfsFlag mounts nothing, and unlike a failed mount leaves no error in the kernel's log.
func refusesTmpfsFlag(flag string) bool {
	tmpfs, err := unix.Fsopen("tmpfs", unix.FSOPEN_CLOEXEC)
	if err != nil {
		return false // each mount then finds out
	}
	defer unix.Close(tmpfs)
	return errors.Is(unix.FsconfigSetFlag(tmpfs, flag), unix.EINVAL)
}

// SwapRemedy is what to do about an error of CheckSwap.
const SwapRemedy = "turn swap off, encrypt it, or install Linux 6.4 or newer"

// CheckSwap returns an error if the kernel may write Secret volumes to a disk. It needs root.
func CheckSwap() error {
	if hasNoswap() {
		return nil
	}
	swaps, err := os.ReadFile("/proc/swaps")
	if err != nil && !errors.Is(err, fs.ErrNotExist) { // a kernel without swap lacks the file
		return fmt.Errorf("find the swap areas: %w", err)
	}
	return checkSwapAreas(string(swaps))
}

// checkSwapAreas reads the text of /proc/swaps. zram is in memory, so it does not count.
func checkSwapAreas(swaps string) error {
	var areas []string
	for line := range strings.Lines(swaps) {
		if name, _, _ := strings.Cut(line, " "); strings.HasPrefix(name, "/") && !strings.HasPrefix(name, "/dev/zram") {
			areas = append(areas, name)
		}
	}
	if len(areas) == 0 {
		return nil
	}
	return fmt.Errorf("this kernel can write the Secret volumes of pods to the swap area %s", strings.Join(areas, ", "))
}
