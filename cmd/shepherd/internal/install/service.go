package install

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/pki"
	"github.com/shepherd-project/shepherd/cmd/internal/finding"
	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/shepherd/internal/hostcheck"
)

// Service is a server or agent to be added to the machine.
type Service struct {
	Role      layout.Role
	Settings  layout.Settings // without those for joining
	From      string          // the file that Settings include, if any
	Bootstrap bool
	Token     pki.Token // zero with Bootstrap; optional in a dry run
	Host      hostcheck.Host
}

// Add checks the machine, installs the service and waits until it is ready. A service that has
// joined keeps its programs and settings.
func (m *Machine) Add(ctx context.Context, s Service) error {
	inCluster, err := s.checkCluster()
	if err != nil {
		return err
	}
	current, err := s.Role.Settings()
	if err != nil {
		return err
	}
	name, _ := member(s.Role, current)
	switch {
	case name != "" && s.configured(current):
		return m.resume(ctx, s, current)
	case name != "" && current.DataDir() != s.Settings.DataDir():
		return fmt.Errorf("this machine has the %s %s in %s: leave out --data-dir to keep it", s.Role, name, current.DataDir())
	}
	keepPrograms := inCluster && m.installed || m.packaged
	if !keepPrograms {
		if err := m.refuseOldServers(ctx); err != nil {
			return err
		}
	}
	if err := m.check(ctx, s, current, keepPrograms); err != nil || m.DryRun {
		return err
	}
	if !keepPrograms {
		if err := m.copyPrograms(ctx); err != nil {
			return err
		}
	}
	// An operator may have edited the installer's file, before the machine lost its data.
	if keys := s.Settings.Ignored(current); len(keys) > 0 && s.generated() {
		previous := s.Role.Config() + ".previous"
		if err := pki.WriteFile(previous, []byte(current.YAML())); err != nil {
			return err
		}
		m.say("warning: earlier settings are not kept: %s; %s has them", strings.Join(keys, ", "), previous)
	}
	if err := s.writeConfig(); err != nil {
		return err
	}
	if err := m.start(ctx, s, "restart"); err != nil {
		if name, _ := member(s.Role, s.Settings); name == "" { // or it would retry forever
			err = errors.Join(err, systemctl(ctx, "disable", "--now", s.Role.Unit()))
		}
		return err
	}
	s.Bootstrap = false // or a lost disk would create a second cluster
	return s.writeConfig()
}

// generated reports whether the installer wrote the configuration file.
func (s *Service) generated() bool {
	text, err := os.ReadFile(s.Role.Config())
	return err == nil && strings.HasPrefix(string(text), layout.Header)
}

// configured is false for a daemon that has only been started by hand.
func (s *Service) configured(current layout.Settings) bool { return len(current) > 0 || s.generated() }

func (m *Machine) resume(ctx context.Context, s Service, current layout.Settings) error {
	m.say("the %s has joined already", s.Role)
	if keys := current.Ignored(s.Settings); len(keys) > 0 {
		m.say("warning: not applied: %s; edit %s and restart %s", strings.Join(keys, ", "), s.Role.Config(), s.Role.Unit())
	}
	if m.DryRun {
		return nil
	}
	if !m.installed {
		if err := m.copyPrograms(ctx); err != nil {
			return err
		}
	}
	s.Settings = current
	if err := m.start(ctx, s, "start"); err != nil {
		return err
	}
	return dropBootstrap(s.Role.Config())
}

// dropBootstrap removes the line that an interrupted first installation has left.
func dropBootstrap(path string) error {
	text, err := os.ReadFile(path)
	before, after, found := strings.Cut(string(text), "\n"+layout.Settings{"bootstrap": {"true"}}.YAML())
	if !found || !strings.HasPrefix(string(text), layout.Header) {
		return err
	}
	return pki.WriteFile(path, []byte(before+"\n"+after))
}

// checkCluster refuses a machine of another cluster, and reports whether it is in this one.
func (s *Service) checkCluster() (inCluster bool, err error) {
	hasServer := false
	for _, role := range layout.Roles {
		current, err := role.Settings()
		if err != nil {
			return false, err
		}
		for _, settings := range []layout.Settings{current, s.Settings} {
			name, dir := member(role, settings)
			if name == "" {
				continue
			}
			ca, err := pki.LoadCA(dir)
			if err != nil {
				return false, err
			}
			inCluster, hasServer = true, hasServer || role == layout.Server
			isForeignToken := s.Token.CAPin != "" && !ca.Knows(s.Token.CAPin) && !awaitsCA(role, dir)
			wouldSplit := s.Bootstrap && !hasServer
			if isForeignToken || wouldSplit {
				return false, fmt.Errorf("this machine is %s %s of another cluster (%s); nothing was changed. To reuse it, stop its services, "+
					"run `shepherd cleanup`, and move %s and /etc/shepherd away", role, name, ca.ClusterID(), settings.DataDir())
			}
		}
	}
	return inCluster, nil
}

// awaitsCA reports whether an agent's certificate was removed, so that it takes the CA of its next join.
func awaitsCA(role layout.Role, dir string) bool {
	_, err := os.Stat(filepath.Join(dir, "agent.crt"))
	return role == layout.Agent && errors.Is(err, os.ErrNotExist)
}

func (m *Machine) check(ctx context.Context, s Service, current layout.Settings, keepPrograms bool) error {
	unit, err := show(ctx, s.Role)
	if err != nil {
		return err
	}
	running := unit["ActiveState"] == "active"
	switch {
	case running && !s.generated():
		return fmt.Errorf("%s is running with settings of its own; nothing was changed. See `systemctl cat %[1]s`", s.Role.Unit())
	case len(current) > 0 && !s.generated() && s.From != s.Role.Config():
		return fmt.Errorf("%s has settings that would be lost (%s): move it away, or use it with `shepherd install --config %[1]s`", s.Role.Config(), strings.Join(current.Keys(), ", "))
	}
	// The service gets a copy of the token.
	s.Host.Paths = slices.DeleteFunc(slices.Clone(s.Host.Paths), func(p hostcheck.Path) bool { return p.Setting == "--token-file" })
	if keepPrograms {
		installed, err := command(ctx, filepath.Join(m.bin, "shepherd"), "version")
		if err != nil {
			return err
		}
		if !strings.HasPrefix(installed, fmt.Sprintf("shepherd %s ", wire.ThisRelease())) {
			return fmt.Errorf("%s has %s, not %s: upgrade it first", m.bin, installed, wire.ThisRelease())
		}
	}
	if running { // from an interrupted attempt, which passed the other checks; it holds the ports
		report := &finding.Report{}
		s.Host.Sandbox(ctx, report)
		return m.judge(s, report)
	}
	return m.checkHost(ctx, s)
}

func (m *Machine) checkHost(ctx context.Context, s Service) (err error) {
	if s.Token.ID == "" {
		s.Host.Join = nil
	} else {
		s.Host.TokenFile = "/run/shepherd-install.token"
		if err := pki.WriteFile(s.Host.TokenFile, []byte(s.Token.Reveal())); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, os.Remove(s.Host.TokenFile)) }()
	}
	return m.judge(s, s.Host.Examine(ctx))
}

func (m *Machine) judge(s Service, report *finding.Report) error {
	for _, f := range report.Findings {
		if f.Status != finding.OK {
			m.say("%s: %s (%s): %s; %s", f.Status, f.Check, f.Subject, f.Message, f.Remedy)
		}
	}
	if err := report.Err(); err != nil {
		return fmt.Errorf("the %s was not installed: %w", s.Role, err)
	}
	m.say("%s checks passed", s.Role)
	return nil
}

func (s *Service) writeConfig() error {
	settings, path := maps.Clone(s.Settings), s.Role.Config()
	if s.Bootstrap {
		settings["bootstrap"] = []string{"true"}
	}
	if s.Token.ID != "" {
		tokenFile := strings.TrimSuffix(path, "yaml") + "token"
		settings["join"], settings["token-file"] = s.Host.Join, []string{tokenFile}
		if err := pki.WriteFile(tokenFile, []byte(s.Token.Reveal()+"\n")); err != nil {
			return err
		}
	}
	if s.From == path && !s.generated() { // keep the operator's comments
		if err := os.Link(path, path+".orig"); err != nil && !errors.Is(err, fs.ErrExist) {
			return err
		}
	}
	return pki.WriteFile(path, []byte(layout.Header+settings.YAML()))
}
