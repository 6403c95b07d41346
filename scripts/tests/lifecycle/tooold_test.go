package lifecycle

import (
	"testing"

	"github.com/shepherd-project/shepherd/scripts/testenv"
)

const (
	tooOldSheepctl = "/builds/too-old/bin/sheepctl "
	goThrough      = "but this release needs v0.11.0 or newer. Go through v0.11.0"
	// installation prints what a refusal must leave as it is.
	installation = "cksum $(command -v shepherd) /etc/shepherd/*; " + daemons
)

// TestSkippedReleaseIsRefused tries each way to put new programs over a server that is too old. Then it follows
// the advice. The workers stay behind, and are upgraded directly.
//
//gate:release operations
func TestSkippedReleaseIsRefused(t *testing.T) {
	testenv.History(t, lastRelease)
	s := newSite(t, "a", "b", "c", "d")
	need(t, "too-old", "previous")
	laptop, a, b, c, d := s.laptop, s.hosts["a"], s.hosts["b"], s.hosts["c"], s.hosts["d"]
	c.ok("dpkg -i /builds/too-old/*.deb")
	d.ok("rpm -U /builds/too-old/*.rpm")
	laptop.ok(tooOldSheepctl + "cluster up --servers a --workers b,c,d --from /builds/too-old/bin")
	pods := []func(){laptop.runPod("one", b), laptop.runPod("two", c), laptop.runPod("three", d)}
	laptop.ok(tooOldSheepctl + "backup save old.backup --no-encryption")

	const upgrade = "cluster upgrade --no-encryption --servers a "
	refuseAll := func() {
		server, worker := a.unchanged(installation), b.unchanged(installation)
		for _, command := range []string{
			upgrade + "--workers b",
			upgrade + "--from /builds/previous/bin",
			"cluster restore old.backup --servers a --workers b --from /builds/new/bin --yes",
		} {
			laptop.fails("sheepctl "+command, "server a has v0.10.0", goThrough, "No machine was changed")
		}
		for _, command := range []string{
			"/builds/new/bin/shepherd install", "/builds/new/scripts/install",
			"dpkg -i /builds/dist/*.deb", "rpm -U /builds/dist/*.rpm",
		} {
			a.fails(command, goThrough, "Nothing was replaced")
		}
		a.fails("test -e /usr/bin/shepherd")
		server()
		worker()
	}
	refuseAll()
	running := a.unchanged(installation)
	laptop.fails(tooOldSheepctl+upgrade+"--from /builds/new/bin", goThrough, "No machine was changed")
	laptop.fails("sheepctl cluster reboot b --yes", goThrough, "No machine was changed")
	laptop.fails("sheepctl volume move data b", goThrough)
	laptop.ok("sheepctl cluster status", goThrough)
	a.fails("/builds/new/bin/shepherd check --mode agent --join "+a.IP+" --token-file /var/lib/shepherd/token/agent", "v0.10.0", "upgrade the cluster first")
	running()
	a.ok("systemctl disable --now shepherd-server")
	refuseAll()
	a.ok("systemctl enable --now shepherd-server")
	laptop.await("sheepctl get --raw /readyz")

	// The new programs are not enough while the old process runs.
	a.ok("/builds/previous/bin/shepherd install")
	a.fails("/builds/new/bin/shepherd install", goThrough)
	laptop.fails("sheepctl "+upgrade, goThrough)

	laptop.ok(previousSheepctl+upgrade+"--backup first.backup --from /builds/previous/bin", "upgraded to v0.11.0")
	laptop.ok("sheepctl "+upgrade+"--backup second.backup", "upgraded to v9.0.0")
	running = a.unchanged(installation)
	for _, command := range []string{upgrade + "--allow-downgrade", "cluster restore old.backup --servers a --yes"} {
		laptop.fails("sheepctl "+command+" --from /builds/too-old/bin", "v0.10.0", "go through v0.11.0", "No machine was changed")
	}
	running()

	laptop.ok("sheepctl "+upgrade+"--backup third.backup --workers b", "upgrading agent b", "upgraded to v9.0.0")
	c.ok("dpkg -i /builds/dist/*.deb")
	d.ok("rpm -U /builds/dist/*.rpm")
	laptop.await("[ $(sheepctl get nodes -o wide | grep -c ' Ready .*shepherd://9.0.0') = 3 ]")
	for _, check := range pods {
		check()
	}
}

// TestPackagesRefuseOnlyOldPrograms ends with the data of a release that is too old, which must open.
//
//gate:release operations
func TestPackagesRefuseOnlyOldPrograms(t *testing.T) {
	testenv.History(t, lastRelease)
	t.Parallel()
	for format, commands := range map[string][3]string{
		"deb": {"dpkg -i", "dpkg-query -W -f '${Status} ${Version}'", "dpkg -r"},
		"rpm": {"rpm -U", "rpm -q", "rpm -e"},
	} {
		t.Run(format, func(t *testing.T) {
			a := newSite(t, "a").hosts["a"]
			need(t, "too-old")
			install, query, remove := commands[0], commands[1], commands[2]
			a.ok(install+" /builds/too-old/*."+format+"; shepherd install --mode standalone", "agent a is ready")
			pod := a.runPod("web", a)
			a.ok("sheepctl create configmap kept")
			same := a.unchanged(query + " shepherd-cluster; cksum /usr/bin/shepherd /etc/shepherd/*")
			a.fails(install+" /builds/dist/*."+format, goThrough)
			same()
			a.await("sheepctl get --raw /readyz") // dpkg has run the old package's script, which restarts the services
			pod()

			a.remove(remove + " shepherd-cluster")
			a.ok(install + " /builds/dist/*." + format + "; systemctl start shepherd-server")
			a.await("sheepctl get configmap kept; sheepctl cluster status | grep -F v9.0.0")
		})
	}
}
