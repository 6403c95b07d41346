package lifecycle

import (
	"fmt"
	"os"
	"testing"
	"time"
)

// TestRoutineWork installs on hosts as operators have them, and then restarts their agents in each usual way.
//
//gate:release operations
func TestRoutineWork(t *testing.T) {
	s := newSite(t, "a", "b", "c", "d")
	need(t, "candidate", "databases.tar")
	laptop := s.laptop
	s.prepareDisks()
	checkSize := s.limitAsLXC(s.hosts["c"])
	laptop.ok(fmt.Sprintf(`printf '%%s\n' 'machines: [a, b, c]' 'workers: [d]' 'vip: %s' '%s' \
		'server-settings: {load-balancer-range: %s}' >cluster.yaml`, clusterVIP, dataDirs, databaseVIP))
	s.upWithBusyApt(upWithFile + " --from /builds/candidate")
	checkSize()

	manifest, err := os.ReadFile("testdata/connections.yaml")
	must(t, err)
	laptop.ok("sheepctl image import --all-nodes /builds/web.tar")
	laptop.ok("sheepctl image import --all-nodes /builds/databases.tar")
	laptop.ok("sheepctl apply -f - <<'EOF'\n" + string(manifest) + "EOF")
	laptop.ok("sheepctl rollout status daemonset/web --timeout=3m")
	checkVolumes := s.useVolumes()
	s.keepConnections()
	checkVolumes()
	s.moveVIP()
}

func (s *site) keepConnections() {
	laptop := s.laptop
	visitors := map[string]visitor{
		"HTTP": s.httpVisitor(false), "kept HTTP": s.httpVisitor(true),
		"WebSocket": s.webSocketVisitor(), "PostgreSQL": s.databaseVisitor(),
	}
	owner := s.ingressOwner()
	sameOwners := laptop.unchanged("sheepctl get service -A -o jsonpath='{range .items[*]}" + ownerPath + " {end}'")
	s.visit("an upgrade", visitors, func() {
		laptop.ok("echo 'a long enough passphrase' >pass")
		laptop.ok("sheepctl cluster upgrade -f cluster.yaml --passphrase-file pass", "upgraded to v9.0.0")
		owner.await("test $(pgrep -cx shepherd-proxy) = 2") // the old one has the WebSocket
	})
	s.visit("a changed setting", visitors, func() {
		laptop.ok("echo 'worker-settings: {max-pods: 77}' >>cluster.yaml; " + upWithFile)
		laptop.await("sheepctl get nodes -o jsonpath={..capacity.pods} | grep -x '77 77 77 77'")
	})
	s.visit("restarts by hand", visitors, func() {
		owner.wrapAgent("sleep 6") // longer than --holder-grace
		s.restartAgent(owner, "systemctl restart shepherd-agent")
		owner.wrapAgent("true")
		s.restartAgent(owner, "systemctl try-restart shepherd-server shepherd-agent") // as the packages do
		s.restartAgent(owner, "kill $(systemctl show --value -p MainPID shepherd-agent)")
	})
	sameOwners()
}

// moveVIP has the cases in which the VIP must not stay.
func (s *site) moveVIP() {
	visitors := map[string]visitor{"HTTP": s.httpVisitor(false), "kept HTTP": s.httpVisitor(true)}
	owner := s.ingressOwner()
	const holdsVIP = "grep -qwF " + clusterVIP + " /proc/net/fib_trie"
	s.visit("a stop", visitors, func() {
		owner.ok("systemctl stop shepherd-agent; journalctl --sync")
		owner.ok("journalctl -u shepherd-agent | grep 'handing VIPs over'")
		if s.ingressOwner() == owner {
			s.t.Error("the stopped agent's node still owns the VIP")
		}
		owner.await("! " + holdsVIP)
	})
	s.restartAgent(owner, "systemctl start shepherd-agent")

	owner = s.ingressOwner()
	owner.ok(holdsVIP)
	owner.wrapAgent("false")
	began := time.Now()
	owner.ok("systemctl restart shepherd-agent")
	owner.await("! " + holdsVIP)
	await(s.t, visitors["HTTP"])
	s.t.Logf("after a failed restart, another node served the VIP alone within %v", time.Since(began))
}

// ingressOwner waits until the cluster's VIP has a standby.
func (s *site) ingressOwner() *host {
	const get = "sheepctl get service shepherd-ingress -n kube-system -o "
	s.laptop.await(get + "yaml | grep standby=")
	return s.hosts[s.laptop.ok(get+"jsonpath='"+ownerPath+"'")]
}

// wrapAgent makes a command precede each start of the agent, which fails with it.
func (h *host) wrapAgent(command string) {
	h.ok(`mkdir -p /run/systemd/system/shepherd-agent.service.d; cd /run/systemd/system/shepherd-agent.service.d
		start=$(sed -n 's/^ExecStart=//p' /etc/systemd/system/shepherd-agent.service)
		printf '[Service]\nExecStart=\nExecStart=sh -ec "%s; exec %s"\n' '` + command + `' "$start" >wrap.conf
		systemctl daemon-reload`)
}

// restartAgent waits until the next agent has reported its status.
func (s *site) restartAgent(h *host, command string) {
	const invocation = "systemctl show --value -p InvocationID shepherd-agent"
	before := h.ok(invocation)
	h.ok(command)
	h.await(fmt.Sprintf(`test "$(%s)" != %q`, invocation, before))
	s.laptop.await("sheepctl get --raw /api/v1/nodes/" + h.Name + "/proxy/healthz")
	s.laptop.await("sheepctl get node " + h.Name + " -o jsonpath={..type} | grep -vE 'Agent(Restarting|Stopping)'")
}
