package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/shepherd-project/shepherd/cmd/internal/finding"
	"github.com/shepherd-project/shepherd/cmd/internal/screen"
	"github.com/shepherd-project/shepherd/cmd/internal/setting"
	"github.com/shepherd-project/shepherd/cmd/shepherd/internal/hostcheck"
)

// checkHost is `shepherd check`, and returns the exit code. Without a mode, the host is checked
// for both roles.
func checkHost(s *settings, args, environ []string, stdout, stderr io.Writer) int {
	s.Mode, s.installing = modeStandalone, true
	asJSON := false
	s.flags.FuncP("output", "o", "output format: json or text", func(format string) error {
		if asJSON = format == "json"; !asJSON && format != "text" {
			return errors.New("must be json or text")
		}
		return nil
	})
	switch err := s.load(args, environ); {
	case errors.Is(err, pflag.ErrHelp):
		return help(s, stdout)
	case len(s.Join) > 0 && s.Mode == modeStandalone:
		fmt.Fprintln(stderr, "shepherd: with --join, say what to check: --mode server or --mode agent")
		return 2
	case err != nil:
		fmt.Fprintln(stderr, "shepherd:", err)
		return 2
	}
	host := s.hostCheck()
	report := host.Examine(context.Background())
	for _, warning := range s.warnings {
		subject := strings.TrimPrefix(warning.source, s.ConfigFile+": ")
		report.Check("setting", subject).Add(finding.Warning, warning.problem, cmp.Or(warning.remedy, "change or remove it"))
	}
	report.Width = screen.Width(stdout)
	if err := errors.Join(report.Print(stdout, asJSON), report.Err()); err != nil {
		fmt.Fprintln(stderr, "shepherd:", err)
		return 1
	}
	return 0
}

// probeVIP is `shepherd probe-vip IP`, and returns the exit code. The help omits it, because only sheepctl runs it.
func probeVIP(args []string, stdout, stderr io.Writer) int {
	ip, err := setting.ParseVIP(strings.Join(args, " "))
	if err != nil {
		fmt.Fprintln(stderr, "shepherd:", err)
		return 2
	}
	report, err := hostcheck.ProbeVIP(ip)
	if err == nil {
		err = json.NewEncoder(stdout).Encode(report)
	}
	if err != nil {
		fmt.Fprintln(stderr, "shepherd:", err)
		return 1
	}
	return 0
}

func (s *settings) hostCheck() hostcheck.Host {
	c := &s.controllers
	cidrs := []netip.Prefix{c.ClusterCIDR, c.ServiceCIDR, c.SecondaryClusterCIDR, c.SecondaryServiceCIDR}
	return hostcheck.Host{
		Server: s.isServer(), Agent: s.isAgent(), DataDir: s.DataDir, RunDir: s.RunDir, CgroupRoot: s.CgroupRoot,
		Addr: s.Addr, Advertise: s.Advertise, LocalAddr: s.agent.LocalAddr, KubeletPort: s.agent.KubeletPort, Join: s.Join, TokenFile: s.TokenFile,
		Shim: s.agent.ShimPath, DNS: s.agent.DNSPath, DNSServers: s.agent.DNS.Servers, Backups: s.backups,
		LeaveFirewall: s.agent.HostFirewall == "off", CIDRs: slices.DeleteFunc(cidrs, func(p netip.Prefix) bool { return !p.IsValid() }),
		AuditLog: s.audit.File, OIDC: s.api.OIDC, Paths: s.serverPaths(), Supervised: s.Supervised,
	}
}

// serverPaths are the files and directories that a server with these settings uses.
func (s *settings) serverPaths() []hostcheck.Path {
	paths := []hostcheck.Path{
		{Setting: "--data-dir", Path: s.DataDir, Write: true, Scratch: true},
		{Setting: "--backup-dir", Path: s.backups.Dir, Write: true},
		{Setting: "--backup-passphrase-file", Path: s.backups.PassphraseFile},
		{Setting: "--audit-log", Path: s.audit.File, Write: true},
		{Setting: "--oidc-ca-file", Path: s.api.OIDC.CAFile},
		{Setting: "--run-dir", Path: s.RunDir, Write: true, Scratch: true},
		// On a command line, it is probably meant for `shepherd install`.
		{Setting: "--token-file", Path: s.TokenFile, Scratch: true, Copied: s.source("token-file") == "--token-file"},
	}
	return slices.DeleteFunc(paths, func(p hostcheck.Path) bool { return p.Path == "" })
}
