package daemons

import (
	"os"
	"path/filepath"

	"github.com/shepherd-project/shepherd/scripts/machines"
)

// Host is a machine of a lab with a daemon on it, which has directories and a
// cgroup of its own.
type Host struct {
	*machines.Machine
	Daemon *Daemon
	Dir    string // of all that the host keeps
	Cgroup string // that its pods run below
}

// NewHost makes the machine 10.99.0.NUMBER. The program is not started yet. Its
// cgroup is below that of the last element of dir, which all hosts of a lab share.
func NewHost(lab *machines.Lab, program, dir, name string, number byte, args ...string) (*Host, error) {
	m, err := lab.Add(name, number)
	if err != nil {
		return nil, err
	}
	h := &Host{Machine: m, Dir: filepath.Join(dir, name), Cgroup: "/" + filepath.Base(dir) + "/" + name}
	if err := os.MkdirAll(h.Data(), 0o700); err != nil {
		return nil, err
	}
	h.Daemon = h.newDaemon(program, "log", args)
	return h, nil
}

// Beside returns the same machine with a second daemon, which is not started yet. The two share
// their directories, as an installed server and agent do.
func (h *Host) Beside(role string, args ...string) *Host {
	second := *h
	second.Daemon = h.newDaemon(h.Daemon.Path, role+"-log", args)
	return &second
}

func (h *Host) newDaemon(program, log string, args []string) *Daemon {
	own := []string{"--data-dir", h.Data(), "--run-dir", filepath.Join(h.Dir, "run"), "--cgroup-root", h.Cgroup,
		"--pod-log-dir", filepath.Join(h.Dir, "pod-logs")}
	return &Daemon{Path: program, Args: append(own, args...), Machine: h.Machine, Log: filepath.Join(h.Dir, log)}
}

// Data is the daemon's data directory.
func (h *Host) Data() string { return filepath.Join(h.Dir, "data") }

// PowerOff ends the whole machine: no packet, no process.
func (h *Host) PowerOff() error {
	if err := h.Machine.PowerOff(); err != nil {
		return err
	}
	return h.Daemon.Kill()
}
