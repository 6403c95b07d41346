// Package machineid tells whether two processes would lose the network together.
package machineid

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"os"
)

// Get returns an ID that is equal for all processes in one network namespace of one running kernel.
// It fails on other systems than Linux.
func Get() (string, error) {
	boot, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err != nil {
		return "", fmt.Errorf("identify this machine: %w", err)
	}
	// Not /proc/self: the main thread may have been left in a pod's namespace.
	namespace, err := os.Readlink("/proc/thread-self/ns/net")
	if err != nil {
		return "", fmt.Errorf("identify this machine: %w", err)
	}
	sum := sha256.Sum256(append(boot, namespace...))
	return hex.EncodeToString(sum[:16]), nil
}
