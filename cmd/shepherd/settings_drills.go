package main

import (
	"context"

	"github.com/spf13/pflag"

	"github.com/shepherd-project/shepherd/cmd/shepherd/internal/self"
)

func (s *settings) drillFlags(f *pflag.FlagSet) {
	f.BoolVar(&s.AllowFaults, "allow-faults", true, "let users with the RBAC permission make this server or agent fail with sheepctl drill")
	f.BoolVar(&s.Supervised, "supervised", false, "declare that a supervisor restarts this server, so that drills may kill it; systemd is detected without this")
}

func (s *settings) ownProcess() self.Process {
	return self.Process{Supervised: s.Supervised, Server: s.isServer(), FencedPods: func(ctx context.Context) []string {
		if a := s.ownAgent.Load(); a != nil {
			return a.FencedPods(ctx)
		}
		return nil
	}}
}
