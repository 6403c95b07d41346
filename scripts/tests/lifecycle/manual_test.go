package lifecycle

import (
	"encoding/pem"
	"testing"
	"time"
)

// settledDrill repeats a drill that a busy machine kept from starting. A failed verdict is final.
var settledDrill = hook{"sheepctl drill", func(drill string) string {
	return `until ` + drill + ` >drill.log 2>&1; do
		grep -Eq 'refused before the fault|transfer: .*deadline exceeded' drill.log && [ $SECONDS -lt 180 ] || { cat drill.log; exit 1; }
		sleep 1
	done; cat drill.log`
}}

// TestTutorialAndRoutineTasks takes the tutorial's cluster through the how-to pages, to its end.
func TestTutorialAndRoutineTasks(t *testing.T) {
	s := withPebble(newSite(t, "a", "b", "c", "d"), 90*24*time.Hour)
	need(t, "demo.tar", "demo2.tar", "demo3.tar")
	laptop, a, b, c, d := s.laptop, s.hosts["a"], s.hosts["b"], s.hosts["c"], s.hosts["d"]
	password := s.startRegistry("registry.example.com")
	laptop.ok("mkdir dist; ln -s /builds/new/bin .; ln -s /builds/demo.tar dist/web.tar; ln -s /builds/demo.tar web.tar")
	laptop.trust(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: s.root}))

	s.follow("tutorial.md", settledDrill)
	// The drills have caused warnings, and the journal knows them as such.
	a.ok(`journalctl -u 'shepherd-*' -o cat -p warning >warnings; grep -q '^[0-9].*\[WARN\]' warnings`)
	a.fails(`grep -F '[INFO]' warnings`)
	a.fails(`journalctl -u 'shepherd-*' -o cat -p info..info | grep -E '^[^ ]+ \[(WARN|ERROR)\]'`)
	s.follow("how-to/import-an-image.md")
	laptop.ok("ln -s /builds/demo.tar web-1.tar; ln -s /builds/demo2.tar web-2.tar; ln -s /builds/demo3.tar web-3.tar")
	s.follow("how-to/release-from-ci.md")
	laptop.ok("sheepctl access revoke ci; sheepctl delete namespace shop")
	s.follow("how-to/use-a-private-registry.md", replace("$PASSWORD", password))
	s.follow("how-to/publish-a-site.md", replace("nginxinc/nginx-unprivileged", "demo/web:1"), replace(" --accept-terms", " --accept-terms"+s.acme),
		before("get ingress", func() { s.resolve(shop, clusterVIP) }))
	s.follow("how-to/maintain-a-machine.md")
	// The drill needs a cluster at rest, and reads evidence from the restarted agent.
	laptop.await("sheepctl get --raw /api/v1/nodes/c/proxy/metrics")
	laptop.ok("sheepctl delete deployment web imported private --cascade=foreground; sheepctl annotate deployment shop shepherd.io/rebalance=false; sheepctl rollout status deployment shop")
	s.follow("how-to/run-a-drill.md", settledDrill)

	s.follow("how-to/add-a-machine.md")
	laptop.runPod("stuck", d)
	must(t, d.Unplug())
	s.follow("how-to/release-a-dead-node.md")

	c.addAddress("10.99.0.53")
	s.follow("how-to/change-addresses.md#Move one server")

	must(t, b.Unplug())
	must(t, c.Unplug())
	s.follow("how-to/recover-from-lost-quorum.md")
	a.ok("sheepctl get deployment shop; sheepctl create configmap written")
	s.follow("how-to/uninstall.md")
	b.await("! pgrep -a '^(web|shepherd)'")
	b.fails(installedFiles + " | grep .")
}

//gate:release operations
func TestInstallAndUpgradeOverSSH(t *testing.T) {
	s := newSite(t, "a", "b", "c")
	need(t, "candidate")
	s.laptop.ok("rm /usr/bin/sheepctl; cp /builds/candidate/*.tar.gz .")
	s.follow("how-to/install-over-ssh.md")
	s.laptop.ok("rm *.tar.gz; cp /builds/dist/*.tar.gz .; echo 'a long enough passphrase' >upgrade.pass")
	s.follow("how-to/upgrade.md#Over SSH")
	s.laptop.ok("new/bin/sheepctl --server https://10.99.0.50:9876 cluster status", "v9.0.0+", "v9.0.0+", "v9.0.0+")
}

//gate:release operations
func TestInstallAndUpgradeWithoutSSH(t *testing.T) {
	s := newSite(t, "a", "b")
	need(t, "candidate")
	a, b := s.hosts["a"], s.hosts["b"]
	for _, h := range s.hosts {
		h.ok("ln -s /builds/candidate/*.deb .")
	}
	s.follow("how-to/install-without-ssh.md", hook{"PASTED-COMMAND", func(string) string { return a.ok("sheepctl cluster join-command both") }})
	a.ok("echo 'a long enough passphrase' >upgrade.pass")
	b.ok("rm *.deb; ln -s /builds/dist/*.deb .")
	s.follow("how-to/upgrade.md#Without SSH")
	a.await("sheepctl cluster status | grep '^b .*v9.0.0+' && sheepctl get node b -o wide | grep -F shepherd://9.0.0+")
}
