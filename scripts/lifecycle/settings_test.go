package lifecycle

import "testing"

func TestChangeSettings(t *testing.T) {
	s := newSite(t, "a", "b", "c")
	laptop, a, b, c := s.laptop, s.hosts["a"], s.hosts["b"], s.hosts["c"]
	const up = "sheepctl cluster up -f cluster.yaml"
	write := func(servers, onC string) {
		laptop.ok("printf '%s\\n' 'machines: [a, b, c]' 'server-settings: {" + servers + "}' 'host-settings: {c: {" + onC + "}}' >cluster.yaml")
	}
	unchanged := func(script string) func() {
		checks := []func(){a.unchanged(script), b.unchanged(script), c.unchanged(script)}
		return func() {
			t.Helper()
			for _, check := range checks {
				check()
			}
		}
	}
	const files = "cat /etc/shepherd/server.yaml /etc/shepherd/agent.yaml"
	write("max-pods: 5", "node-labels: {rack: 1}")
	laptop.ok(up, "server-settings: max-pods has no effect on servers; move it to worker-settings")
	pod := laptop.runPod("web", c)
	b.ok("printf '# by hand\\nevent-ttl: 2h\\n' >>/etc/shepherd/server.yaml")

	s.follow("how-to/change-a-setting.md", before("doctor", func() {
		laptop.await("sheepctl doctor | grep 'disagree on event-ttl: 1h0m0s on .*; 2h0m0s on server/b'")
		b.ok("grep -A1 'by hand' /etc/shepherd/server.yaml; sed -i /event-ttl/d /etc/shepherd/server.yaml; systemctl restart shepherd-server", "event-ttl: 2h")
		laptop.await("sheepctl doctor | grep '^ok *settings.*,.*,'")
	}))
	laptop.ok("sheepctl get node c -o 'jsonpath={.status.capacity.pods} rack={.metadata.labels.rack}.'", "200 rack=.")

	// Neither a repeated run nor a refused one restarts anything.
	same := unchanged(daemons + "; " + files)
	laptop.ok(up, "all listed machines are healthy")
	for settings, want := range map[string]string{
		"eviction-grace: soon":       `the server would not start: eviction-grace: "soon"`,
		"eviction-garce: 2m":         "did you mean eviction-grace?",
		"service-cidr: 10.77.0.0/16": "it cannot change",
		"audit-log: /home/audit":     "ProtectHome",
	} {
		write(settings, "max-pods: 200")
		laptop.fails(up, want, "Nothing was installed or changed")
	}
	write("eviction-grace: 2m", "max-pods: 200, local-addr: 127.0.0.1:22")
	laptop.fails(up, "c: failed: port", "Nothing was installed or changed")
	same()

	// One value harms only a leader. With the other, the agent does not start.
	same = unchanged(files)
	write("eviction-grace: 2m, max-state-bytes: 1Ki", "max-pods: 200")
	laptop.fails(up, "going back", "healthy with its earlier settings", "does not work as the leader", "No other service was changed")
	c.ok(`mkdir /etc/systemd/system/shepherd-agent.service.d; cd /etc/systemd/system/shepherd-agent.service.d
		printf '[Service]\nExecStartPre=sh -c "! grep max-pods:.*13 /etc/shepherd/agent.yaml"\nEnvironment=SHEPHERD_POD_MTU=1400\n' >test.conf; systemctl daemon-reload`)
	write("eviction-grace: 2m", "max-pods: 13")
	laptop.fails(up, "c: going back", "agent c is healthy with its earlier settings")
	write("eviction-grace: 2m", "max-pods: 200, pod-mtu: 1300")
	laptop.fails(up, "pod-mtu would have no effect", "SHEPHERD_POD_MTU")
	c.ok("rm -r /etc/systemd/system/shepherd-agent.service.d; systemctl daemon-reload")
	same()

	// After a kill, the machine's timer goes back. So does the next run, if it comes first.
	write("eviction-grace: 2m", "node-taints: a=b:NoSchedule")
	interrupt := func() {
		laptop.ok(up + ` >log 2>&1 & until ssh c grep -q node-taints /etc/shepherd/agent.yaml; do kill -0 $!; sleep 0.1; done; kill -9 $!`)
		c.ok("flock /run/shepherd-install.lock systemctl is-active shepherd-agent-rollback.timer")
	}
	interrupt()
	c.ok("systemctl start shepherd-agent-rollback.service")
	c.await("test ! -e /etc/shepherd/agent.yaml.rollback")
	same()
	interrupt()
	laptop.ok(up, "an interrupted run", "going back", "max-pods: 200 -> 110 (default)", "agent c is healthy with the new settings")
	laptop.ok("sheepctl get node c -o jsonpath={.spec.taints}", `"key":"a"`)
	c.fails("ls /etc/shepherd/*.rollback || systemctl is-active shepherd-agent-rollback.timer")
	pod()
}
