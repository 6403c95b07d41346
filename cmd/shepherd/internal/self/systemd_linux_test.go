package self

import (
	"context"
	"strings"
	"testing"

	"github.com/shepherd-project/shepherd/api/wire"
)

func TestRestartPolicies(t *testing.T) {
	for properties, want := range map[string]bool{
		"Restart=always\nMainPID=7\n":      true,
		"MainPID=7\nRestart=on-failure\n":  true,
		"Restart=on-abnormal\nMainPID=7\n": false,
		"Restart=no\nMainPID=7\n":          false,
		"Restart=always\nMainPID=70\n":     false, // started by hand below sshd.service
		"":                                 false,
	} {
		if err := restarts("a.service", properties, 7); (err == nil) != want {
			t.Errorf("%q: %v", properties, err)
		}
	}
}

func TestOwnService(t *testing.T) {
	for cgroups, want := range map[string]string{
		"0::/system.slice/a.service\n":                               "a.service",
		"0::/system.slice/a.service/leaf\n":                          "a.service",
		"2:cpu:/b.service\n1:name=systemd:/system.slice/a.service\n": "a.service",
		"0::/user.slice/session-1.scope\n":                           "",
	} {
		if m := append(service.FindStringSubmatch(cgroups), "", ""); m[1] != want {
			t.Errorf("%q: %q, want %q", cgroups, m[1], want)
		}
	}
}

func TestWorkerFaultSparesServers(t *testing.T) {
	if err := (Process{Server: true, Supervised: true}).Check(t.Context(), wire.FaultWorker); err == nil || !strings.Contains(err.Error(), "shares a process with a server") {
		t.Errorf("a worker fault, which has no quorum check, on a server: %v", err)
	}
}

func TestServerFaultsSpareFencedPods(t *testing.T) {
	for _, pods := range [][]string{nil, {"shop/db-0"}} {
		p := Process{Server: true, Supervised: true, FencedPods: func(context.Context) []string { return pods }}
		for fault, stopsAgent := range map[string]bool{wire.FaultKill: true, wire.FaultHang: true, wire.FaultStallDisk: true, wire.FaultIsolate: false} {
			err := p.Check(t.Context(), fault)
			if refused := err != nil && strings.Contains(err.Error(), "fenced pods shop/db-0"); refused != (stopsAgent && pods != nil) {
				t.Errorf("%s with the fenced pods %q: %v", fault, pods, err)
			}
		}
	}
}
