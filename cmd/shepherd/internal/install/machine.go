// Package install makes Shepherd a systemd service of this machine. Every step can be repeated
// after an interruption, and none writes to a data directory.
package install

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"time"

	"github.com/shepherd-project/shepherd/cluster/join"
	"github.com/shepherd-project/shepherd/cmd/internal/layout"
)

// Options apply to all steps.
type Options struct {
	DryRun  bool
	Timeout time.Duration // for a service to become ready
	Out     io.Writer
}

// Machine is this machine, locked against other installers.
type Machine struct {
	Options
	lock      *os.File
	bin       string // the directory from which the units run shepherd
	installed bool   // there are units
	packaged  bool   // programs and units belong to a deb or rpm
}

var execPath = regexp.MustCompile(`path=(.+?)/shepherd ;`)

// Open finds the existing installation, if there is one.
func Open(ctx context.Context, o Options) (*Machine, error) {
	if os.Geteuid() != 0 {
		return nil, errors.New("installing needs root: use sudo")
	}
	if _, err := os.Stat("/run/systemd/system"); err != nil {
		return nil, errors.New("this machine does not run systemd: start shepherd from your init system, as shepherd --help shows")
	}
	m := &Machine{Options: o, bin: "/usr/local/bin"}
	for _, role := range layout.Roles {
		unit, err := show(ctx, role)
		if err != nil {
			return nil, err
		}
		if path := execPath.FindStringSubmatch(unit["ExecStart"]); path != nil {
			m.installed, m.bin, m.packaged = true, path[1], !strings.HasPrefix(unit["FragmentPath"], "/etc/")
			break
		}
	}
	var err error
	if m.lock, err = os.OpenFile("/run/shepherd-install.lock", os.O_CREATE|os.O_RDWR, 0o600); err != nil {
		return nil, err
	}
	if syscall.Flock(int(m.lock.Fd()), syscall.LOCK_EX|syscall.LOCK_NB) != nil {
		m.say("waiting for another shepherd install to finish")
		if err := syscall.Flock(int(m.lock.Fd()), syscall.LOCK_EX); err != nil {
			return nil, errors.Join(fmt.Errorf("lock %s: %w", m.lock.Name(), err), m.Close())
		}
	}
	return m, nil
}

// Close releases the lock.
func (m *Machine) Close() error { return m.lock.Close() }

func (m *Machine) say(format string, args ...any) { fmt.Fprintf(m.Out, format+"\n", args...) }

// member returns the name under which a role has joined, or "", and its certificates' directory.
func member(role layout.Role, s layout.Settings) (name, certificates string) {
	if role == layout.Agent {
		dir := filepath.Join(s.DataDir(), "agent")
		return join.PeekAgent(dir), dir
	}
	name, _ = join.PeekServer(s.DataDir())
	return name, filepath.Join(s.DataDir(), "pki")
}

func command(ctx context.Context, args ...string) (string, error) {
	out, err := exec.CommandContext(ctx, args[0], args[1:]...).CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("%s: %w: %s", strings.Join(args, " "), err, out)
	}
	return strings.TrimSpace(string(out)), nil
}

func systemctl(ctx context.Context, args ...string) error {
	_, err := command(ctx, append([]string{"systemctl"}, args...)...)
	return err
}

// show returns properties of a role's unit, which need not exist.
func show(ctx context.Context, role layout.Role) (map[string]string, error) {
	out, err := command(ctx, "systemctl", "show", "--property=ExecStart,FragmentPath,ActiveState,NRestarts", role.Unit())
	properties := map[string]string{}
	for line := range strings.SplitSeq(out, "\n") {
		key, value, _ := strings.Cut(line, "=")
		properties[key] = value
	}
	return properties, err
}
