package main

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync/atomic"
	"time"
)

// peer is a program with the command line of the OCI runtimes.
type peer struct {
	program, state, bundle string
	next                   atomic.Int64
	cpu                    atomic.Int64 // nanoseconds
}

type object = map[string]any

func newPeer(dir, program, root string, seccomp bool) (*peer, error) {
	bundle, err := os.MkdirTemp(dir, filepath.Base(program))
	if err != nil {
		return nil, err
	}
	var namespaces []object
	for _, t := range []string{"pid", "mount", "ipc", "uts", "network", "cgroup"} {
		namespaces = append(namespaces, object{"type": t})
	}
	capabilities := []string{"CAP_CHOWN", "CAP_DAC_OVERRIDE", "CAP_FSETID", "CAP_FOWNER", "CAP_MKNOD", "CAP_NET_RAW", "CAP_SETGID",
		"CAP_SETUID", "CAP_SETFCAP", "CAP_SETPCAP", "CAP_NET_BIND_SERVICE", "CAP_SYS_CHROOT", "CAP_KILL", "CAP_AUDIT_WRITE"}
	linux := object{
		"namespaces":    namespaces,
		"maskedPaths":   []string{"/proc/acpi", "/proc/kcore", "/proc/keys", "/proc/latency_stats", "/proc/timer_list", "/proc/sched_debug", "/proc/scsi", "/sys/firmware"},
		"readonlyPaths": []string{"/proc/bus", "/proc/fs", "/proc/irq", "/proc/sys", "/proc/sysrq-trigger"},
	}
	if seccomp {
		names, err := runtimeSyscalls()
		if err != nil {
			return nil, err
		}
		linux["seccomp"] = object{
			"defaultAction": "SCMP_ACT_ERRNO", "architectures": []string{"SCMP_ARCH_X86_64", "SCMP_ARCH_AARCH64"},
			"syscalls": []object{{"names": names, "action": "SCMP_ACT_ALLOW"}},
		}
	}
	config := object{
		"ociVersion": "1.0.2",
		"process": object{
			"user": object{"uid": 0, "gid": 0}, "args": []string{"/true"}, "env": []string{"PATH=/"}, "cwd": "/", "noNewPrivileges": true,
			"capabilities": object{"bounding": capabilities, "effective": capabilities, "permitted": capabilities},
		},
		"root": object{"path": root, "readonly": true},
		"mounts": []object{
			{"destination": "/proc", "type": "proc", "source": "proc"},
			{"destination": "/dev", "type": "tmpfs", "source": "tmpfs", "options": []string{"nosuid", "mode=755", "size=65536k"}},
			{"destination": "/dev/pts", "type": "devpts", "source": "devpts", "options": []string{"nosuid", "noexec", "newinstance", "ptmxmode=0666", "mode=0620"}},
			{"destination": "/dev/shm", "type": "tmpfs", "source": "shm", "options": []string{"nosuid", "noexec", "nodev", "mode=1777"}},
			{"destination": "/sys", "type": "sysfs", "source": "sysfs", "options": []string{"nosuid", "noexec", "nodev", "ro"}},
		},
		"linux": linux,
	}
	b, err := json.Marshal(config)
	if err != nil {
		return nil, err
	}
	if err := os.WriteFile(filepath.Join(bundle, "config.json"), b, 0o600); err != nil {
		return nil, err
	}
	return &peer{program: program, state: filepath.Join(bundle, "state"), bundle: bundle}, nil
}

func (p *peer) run(ctx context.Context, _ int) error {
	id := fmt.Sprintf("%s-%d", filepath.Base(p.bundle), p.next.Add(1))
	cmd := exec.CommandContext(ctx, p.program, "--root", p.state, "run", "--bundle", p.bundle, id)
	out, err := cmd.CombinedOutput()
	if cmd.ProcessState != nil {
		p.cpu.Add(int64(cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()))
	}
	if err != nil {
		return fmt.Errorf("%s run: %w: %s", p.program, err, out)
	}
	return nil
}

func (p *peer) processor() (time.Duration, error) { return time.Duration(p.cpu.Load()), nil }

func (p *peer) close() error { return nil } // a run leaves nothing behind
