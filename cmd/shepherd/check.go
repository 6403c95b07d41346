package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/netip"

	"github.com/spf13/pflag"

	"github.com/shepherd-project/shepherd/cmd/shepherd/internal/hostcheck"
)

// checkHost is `shepherd check`, and returns the exit code. Without a mode, the host is checked
// for both roles.
func checkHost(s *settings, args, environ []string, stdout, stderr io.Writer) int {
	s.Mode = modeStandalone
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
	if err := errors.Join(report.Print(stdout, asJSON), report.Err()); err != nil {
		fmt.Fprintln(stderr, "shepherd:", err)
		return 1
	}
	return 0
}

func (s *settings) hostCheck() hostcheck.Host {
	return hostcheck.Host{
		Server: s.isServer(), Agent: s.isAgent(), DataDir: s.DataDir, RunDir: s.RunDir,
		Addr: s.Addr, Advertise: s.Advertise, LocalAddr: s.agent.LocalAddr, KubeletPort: s.agent.KubeletPort, Join: s.Join, TokenFile: s.TokenFile,
		Shim: s.agent.ShimPath, DNS: s.agent.DNSPath, DNSServers: s.agent.DNS.Servers, Backups: s.backups,
		LeaveFirewall: s.agent.HostFirewall == "off", CIDRs: []netip.Prefix{s.controllers.ClusterCIDR, s.controllers.ServiceCIDR},
	}
}
