package lifecycle

import "testing"

const (
	upWithFile  = "sheepctl cluster up -f cluster.yaml"
	configFiles = "cat /etc/shepherd/server.yaml /etc/shepherd/agent.yaml"
)

// writeSettings writes a cluster file for a, b and c, with settings for the servers and for c.
func (s *site) writeSettings(servers, onC string) {
	s.t.Helper()
	s.laptop.ok("printf '%s\\n' 'machines: [a, b, c]' 'server-settings: {" + servers + "}' 'host-settings: {c: {" + onC + "}}' >cluster.yaml")
}

// unchangedOnAll is host.unchanged for all machines but the laptop.
func (s *site) unchangedOnAll(script string) func() {
	var checks []func()
	for _, h := range s.hosts {
		checks = append(checks, h.unchanged(script))
	}
	return func() {
		s.t.Helper()
		for _, check := range checks {
			check()
		}
	}
}

//gate:release operations
func TestChangeSettings(t *testing.T) {
	s := newSite(t, "a", "b", "c")
	laptop, b, c := s.laptop, s.hosts["b"], s.hosts["c"]
	s.writeSettings("max-pods: 5", "node-labels: {rack: 1}")
	laptop.ok(upWithFile, "server-settings: max-pods has no effect on servers; move it to worker-settings")
	pod := laptop.runPod("web", c)
	b.ok("printf '# by hand\\nevent-ttl: 2h\\n' >>/etc/shepherd/server.yaml")

	s.follow("how-to/change-a-setting.md", before("doctor", func() {
		laptop.await("sheepctl doctor | grep 'disagree on event-ttl: 1h0m0s on .*; 2h0m0s on server/b'")
		b.ok("grep -A1 'by hand' /etc/shepherd/server.yaml; sed -i /event-ttl/d /etc/shepherd/server.yaml; systemctl restart shepherd-server", "event-ttl: 2h")
		laptop.await("sheepctl doctor | grep '^ok *settings.*,.*,'")
	}))
	laptop.await("sheepctl get node c -o 'jsonpath={.status.capacity.pods} rack={.metadata.labels.rack}.' | grep -Fx '200 rack=.'")

	s.refuseSettings()

	// This value harms only a leader.
	same := s.unchangedOnAll(configFiles)
	s.writeSettings("rebalance-delay: 2m, max-state-bytes: 1Ki", "max-pods: 200")
	laptop.fails(upWithFile, "going back", "healthy with its earlier settings", "does not work as the leader", "No other service was changed")
	same()

	s.takeBackAgentSettings()
	pod()
}

// refuseSettings checks that neither a repeated run nor a refused one restarts anything.
func (s *site) refuseSettings() {
	laptop := s.laptop
	same := s.unchangedOnAll(daemons + "; " + configFiles)
	laptop.ok(upWithFile, "all listed machines are healthy")
	for settings, want := range map[string]string{
		"eviction-grace: soon":       `the server would not start: eviction-grace: "soon"`,
		"eviction-garce: 2m":         "did you mean eviction-grace?",
		"service-cidr: 10.77.0.0/16": "it cannot change",
		"audit-log: /home/audit":     "ProtectHome",
	} {
		s.writeSettings(settings, "max-pods: 200")
		laptop.fails(upWithFile, want, "Nothing was installed or changed")
	}
	s.writeSettings("rebalance-delay: 2m", "max-pods: 200, local-addr: 127.0.0.1:22")
	laptop.fails(upWithFile, "c: failed: port", "Nothing was installed or changed")
	same()
}

// takeBackAgentSettings checks that an agent gets its earlier settings after a failed start, and after an interruption.
func (s *site) takeBackAgentSettings() {
	laptop, c := s.laptop, s.hosts["c"]

	// With this value, the agent does not start.
	same := s.unchangedOnAll(configFiles)
	c.ok(`mkdir /etc/systemd/system/shepherd-agent.service.d; cd /etc/systemd/system/shepherd-agent.service.d
		printf '[Service]\nExecStartPre=sh -c "! grep max-pods:.*13 /etc/shepherd/agent.yaml"\nEnvironment=SHEPHERD_POD_MTU=1400\n' >test.conf; systemctl daemon-reload`)
	s.writeSettings("rebalance-delay: 2m", "max-pods: 13")
	laptop.fails(upWithFile, "c: going back", "agent c is healthy with its earlier settings")
	s.writeSettings("rebalance-delay: 2m", "max-pods: 200, pod-mtu: 1300")
	laptop.fails(upWithFile, "pod-mtu would have no effect", "SHEPHERD_POD_MTU")
	c.ok("rm -r /etc/systemd/system/shepherd-agent.service.d; systemctl daemon-reload")
	same()

	// After a kill, the machine's timer goes back. So does the next run, if it comes first.
	s.writeSettings("rebalance-delay: 2m", "node-taints: a=b:NoSchedule")
	interrupt := func() {
		laptop.ok(upWithFile + ` >log 2>&1 & until ssh c grep -q node-taints /etc/shepherd/agent.yaml; do kill -0 $!; sleep 0.1; done; kill -9 $!`)
		c.ok("systemctl is-active shepherd-agent-rollback.timer")
	}
	interrupt()
	c.ok("systemctl start shepherd-agent-rollback.service") // as the timer would
	c.await("test ! -e /etc/shepherd/agent.yaml.rollback")
	same()
	interrupt()
	laptop.ok(upWithFile, "an interrupted run", "going back", "max-pods: 200 -> 110 (default)", "agent c is healthy with the new settings")
	laptop.ok("sheepctl get node c -o jsonpath={.spec.taints}", `"key":"a"`)
	c.fails("ls /etc/shepherd/*.rollback || systemctl is-active shepherd-agent-rollback.timer")
}
