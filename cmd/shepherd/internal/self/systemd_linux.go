package self

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"time"
)

// service finds the innermost service in /proc/self/cgroup, with cgroup v1 or v2.
var service = regexp.MustCompile(`(?m)^\d+:(?:name=systemd)?:.*/([^/\n]+\.service)(?:/|$)`)

// restartedBySystemd returns nil if systemd says that it would restart this process.
func restartedBySystemd(ctx context.Context) error {
	cgroups, err := os.ReadFile("/proc/self/cgroup")
	if err != nil {
		return err
	}
	unit := service.FindStringSubmatch(string(cgroups))
	if unit == nil || os.Getenv("INVOCATION_ID") == "" || os.Getppid() != 1 {
		return errors.New("it is not a systemd service")
	}
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	out, err := exec.CommandContext(ctx, "systemctl", "show", "--property=MainPID,Restart", "--", unit[1]).CombinedOutput()
	if err != nil {
		return fmt.Errorf("systemctl show %s: %w: %s", unit[1], err, strings.TrimSpace(string(out)))
	}
	return restarts(unit[1], string(out), os.Getpid())
}

// restarts accepts the policies that cover both SIGKILL and the disk watchdog's exit code.
func restarts(unit, properties string, pid int) error {
	switch lines := strings.Fields(properties); {
	case !slices.Contains(lines, fmt.Sprint("MainPID=", pid)):
		return fmt.Errorf("it is not the main process of %s", unit)
	case !slices.Contains(lines, "Restart=always") && !slices.Contains(lines, "Restart=on-failure"):
		return fmt.Errorf("%s has neither Restart=always nor Restart=on-failure", unit)
	}
	return nil
}
