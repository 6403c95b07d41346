//go:build soak

package lifecycle

import "testing"

//gate:release
func TestSettingsThatFail(t *testing.T) {
	s := newSite(t, "a", "b", "c")
	laptop, c := s.laptop, s.hosts["c"]
	s.writeSettings("eviction-grace: 2m", "max-pods: 200")
	laptop.ok(upWithFile)
	pod := laptop.runPod("web", c)

	// Neither a repeated run nor a refused one restarts anything.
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
	s.writeSettings("eviction-grace: 2m", "max-pods: 200, local-addr: 127.0.0.1:22")
	laptop.fails(upWithFile, "c: failed: port", "Nothing was installed or changed")
	same()

	// With this value, the agent does not start.
	same = s.unchangedOnAll(configFiles)
	c.ok(`mkdir /etc/systemd/system/shepherd-agent.service.d; cd /etc/systemd/system/shepherd-agent.service.d
		printf '[Service]\nExecStartPre=sh -c "! grep max-pods:.*13 /etc/shepherd/agent.yaml"\nEnvironment=SHEPHERD_POD_MTU=1400\n' >test.conf; systemctl daemon-reload`)
	s.writeSettings("eviction-grace: 2m", "max-pods: 13")
	laptop.fails(upWithFile, "c: going back", "agent c is healthy with its earlier settings")
	s.writeSettings("eviction-grace: 2m", "max-pods: 200, pod-mtu: 1300")
	laptop.fails(upWithFile, "pod-mtu would have no effect", "SHEPHERD_POD_MTU")
	c.ok("rm -r /etc/systemd/system/shepherd-agent.service.d; systemctl daemon-reload")
	same()

	// After a kill, the machine's timer goes back. So does the next run, if it comes first.
	s.writeSettings("eviction-grace: 2m", "node-taints: a=b:NoSchedule")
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
	pod()
}
