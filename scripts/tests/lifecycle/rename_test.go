package lifecycle

import (
	"testing"

	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// gnuRepository gives apt a repository with a stand-in for Debian 13's GNU Shepherd.
const gnuRepository = `mkdir -p /srv/apt gnu/DEBIAN gnu/usr/bin /etc/apt; printf '#!/bin/sh\necho GNU\n' >gnu/usr/bin/shepherd; chmod +x gnu/usr/bin/shepherd
	printf 'Package: shepherd\nVersion: 1.0.3-1\nArchitecture: all\nMaintainer: nobody\nDescription: GNU Shepherd\n' >gnu/DEBIAN/control
	dpkg-deb --build gnu /srv/apt/gnu.deb; cd /srv/apt
	{ cat ~/gnu/DEBIAN/control; echo Filename: ./gnu.deb; echo Size: $(stat -c %s gnu.deb); echo SHA256: $(sha256sum <gnu.deb | cut -c-64); } >Packages
	echo 'deb [trusted=yes] file:/srv/apt ./' >/etc/apt/sources.list; apt-get update`

// formerSite has a standalone machine with 0960cd4's package and a pod, whose check it returns.
func formerSite(t *testing.T, install string) (*site, *host, func()) {
	testenv.History(t, "0960cd4")
	s := newSite(t, "a")
	need(t, "former")
	a := s.hosts["a"]
	a.ok(install+"; shepherd install --mode standalone", "agent a is ready")
	return s, a, a.runPod("web", a)
}

// runs expects enabled services of that version, in the units of a package.
func (h *host) runs(version string) {
	h.t.Helper()
	h.await("sheepctl cluster status | grep -F v" + version + " && sheepctl get nodes -o wide | grep -F shepherd://" + version)
	h.ok("systemctl is-enabled shepherd-server; systemctl is-enabled shepherd-agent; ! ls /etc/systemd/system/shepherd-*")
}

//gate:release operations
func TestPackageRenameWithApt(t *testing.T) {
	_, a, pod := formerSite(t, "dpkg -i /builds/former/*.deb")
	a.ok(gnuRepository+"; apt-get --simulate upgrade", "Inst shepherd [0.1.0~", "1.0.3-1")
	a.ok("apt-get install -y /builds/dist/*.deb", "disappeared")
	a.fails("dpkg --status shepherd") // if it stays, the new package lacks one of its files
	a.runs("9.0.0")
	pod()

	same := a.unchanged(daemons + "; shepherd version; cat /etc/shepherd/*.yaml")
	a.ok("apt-get -y upgrade; apt-get -y dist-upgrade; apt-get -y autoremove --purge")
	a.fails("dpkg -i /srv/apt/gnu.deb", "shepherd-cluster conflicts with shepherd")
	a.fails("apt-get install --no-remove shepherd", "REMOVED", "shepherd-cluster")
	same()
	pod()
}

//gate:release operations
func TestPackageRenameAfterGNUShepherd(t *testing.T) {
	_, a, pod := formerSite(t, "dpkg -i /builds/former/*.deb")
	a.ok(gnuRepository+"; apt-get -y upgrade; echo is $(shepherd)", "is GNU")
	a.ok("apt-get install -y /builds/dist/*.deb", "Removing shepherd (1.0.3-1)")
	a.runs("9.0.0")
	pod()
}

// The earlier release's sheepctl runs this upgrade, and goes on working afterwards.
//
//gate:release operations
func TestPackageRenameOverSSH(t *testing.T) {
	t.Parallel()
	for format, commands := range map[string][3]string{"deb": {"dpkg -i", "dpkg --status", "dpkg -r"}, "rpm": {"rpm -U", "rpm -q", "rpm -e"}} {
		t.Run(format, func(t *testing.T) {
			install, query, remove := commands[0], commands[1], commands[2]
			s, a, pod := formerSite(t, install+" /builds/former/*."+format)
			const former = "/builds/former/bin/sheepctl "
			s.laptop.ok(former+"cluster upgrade --servers a --no-encryption --from /builds/dist", "upgraded to v9.0.0")
			a.ok(query + " shepherd-cluster; ! " + query + " shepherd")
			a.runs("9.0.0")
			pod()

			a.ok("echo 'a long enough passphrase' >pass; " + former + "create secret generic kept --from-literal=a=b")
			a.ok(former+"cluster status; "+former+"get pods; "+former+"logs web", "v9.0.0", "Running")
			a.ok(former+"doctor || true", "ok", "quorum")
			a.ok(former+"backup save saved --passphrase-file pass; sheepctl backup inspect saved --passphrase-file pass", "secrets")
			a.ok("sheepctl backup restore saved --passphrase-file pass --data-dir restored --name b; test -s restored/server.json")
			a.remove(remove + " shepherd-cluster")
		})
	}
}
