package lifecycle

import "testing"

// resticRepository gives apt a local repository. Its package only stands in for restic's: the test is of apt.
const resticRepository = `mkdir -p /srv/p/DEBIAN /srv/p/usr/bin /etc/apt; cd /srv
printf '#!/bin/sh\necho restic 0.14.0 compiled\n' >p/usr/bin/restic; chmod 755 p/usr/bin/restic
printf '%s\n' 'Package: restic' 'Version: 0.14.0' 'Architecture: all' 'Maintainer: none' 'Description: test' >p/DEBIAN/control
dpkg-deb --build p restic.deb
{ cat p/DEBIAN/control; echo 'Filename: ./restic.deb'; echo "Size: $(wc -c <restic.deb)"; echo "SHA256: $(sha256sum <restic.deb | cut -c-64)"; } >Packages
echo 'deb [trusted=yes] file:/srv ./' >/etc/apt/sources.list`

// TestDescribeAndReboot has two administrators with their own copies of the cluster file.
//
//gate:release operations
func TestDescribeAndReboot(t *testing.T) {
	s := newSite(t, "a", "b", "c", "d")
	laptop, a, b, c, d := s.laptop, s.hosts["a"], s.hosts["b"], s.hosts["c"], s.hosts["d"]
	const up = "sheepctl cluster up -f "
	b.ok(`printf '#!/bin/sh\necho restic 0.12.1 compiled\n' >/usr/bin/restic; chmod 755 /usr/bin/restic`)
	c.ok(resticRepository)
	laptop.ok(`printf '%s\n' '# our cluster' 'machines: [a, b, c]  # rack 1' 'vip: ` + clusterVIP + `' 'host-settings: {c: {node-labels: {disk: ssd}}}' >cluster.yaml`)
	out := laptop.ok(up+"cluster.yaml; cat cluster.yaml", "now has cluster revision 1", "# our cluster", "# rack 1", "# cluster revision: 1")
	must(t, inOrder(out, "a: note: volume backups need restic", "could not be installed"))
	must(t, inOrder(out, "b: note: volume backups need restic", "has 0.12.1"))
	c.ok("restic version", "0.14.0")

	// The printed file changes nothing, and only administrators can print it.
	same := s.unchangedOnAll(daemons)
	s.follow("how-to/get-the-cluster-file.md")
	laptop.ok(up+"current.yaml; cat current.yaml", "cluster revision: 1", "node-labels: disk=ssd")
	a.fails("grep advertise /etc/shepherd/server.yaml")
	laptop.ok("sheepctl access grant colleague --role view")
	laptop.fails("sheepctl cluster describe --kubeconfig colleague.kubeconfig", "administrator", "forbidden")

	// A file without a revision does not remove the VIP unasked, and a terminal is asked about any removal.
	laptop.ok("grep -v 'vip\\|revision' cluster.yaml >plain.yaml; grep -v host-settings cluster.yaml >bare.yaml")
	laptop.fails(up+"plain.yaml", "would remove vip: "+clusterVIP, "--yes", "Nothing was installed or changed")
	laptop.fails(`echo n | script -qec '`+up+`bare.yaml' /dev/null`, "will be removed: node-labels: disk=ssd", "canceled")
	same()

	// One administrator adds a worker, and the other's copy is outdated.
	laptop.ok("cp cluster.yaml older.yaml; echo 'workers: [d]' >>cluster.yaml; "+up+"cluster.yaml", "now has cluster revision 2")
	same = s.unchangedOnAll(daemons)
	laptop.ok(up+"older.yaml; cat older.yaml", "has revision 1 and changes nothing", "cluster revision: 1")
	laptop.fails("sed -i /vip/d older.yaml && "+up+"older.yaml --yes", "conflict: older.yaml has revision 1", "revision 2 (root@laptop with `sheepctl cluster up`")

	// As after an upgrade without SSH, the cluster has no description, and adopts what its machines have.
	d.ok("echo 'max-pods: 50' >>/etc/shepherd/agent.yaml")
	laptop.fails("grep -v vip cluster.yaml >edited.yaml && "+up+"edited.yaml", "would remove vip", "--yes") // its revision does not cover the edit by hand
	laptop.ok("sheepctl -n kube-system delete secret shepherd-cluster; sheepctl cluster describe", "read over SSH", "vip: "+clusterVIP, "max-pods: 50")
	d.ok("sed -i /max-pods/d /etc/shepherd/agent.yaml")
	same()

	// The lease does not keep a command from bringing the quorum back.
	a.ok("systemctl stop shepherd-server")
	b.ok("systemctl stop shepherd-server")
	laptop.ok(up+"cluster.yaml", "lease cannot be taken now", "all listed machines are healthy")
	laptop.ok("sheepctl cluster describe", "machines: [a, b, c]", "workers: [d]")

	s.previewRemovals()
	s.rebootAll()

	laptop.ok("sheepctl cluster remove d --yes -f cluster.yaml", "now has cluster revision")
	laptop.fails("sheepctl cluster describe | grep workers")
	d.ok("systemctl disable --now shepherd-agent shepherd-server; shepherd cleanup --config /etc/shepherd/agent.yaml", "does not exist")
	d.fails("shepherd cleanup --config /etc/shepherd/agnet.yaml", "no such file")
}

// previewRemovals needs three healthy servers, and removes none.
func (s *site) previewRemovals() {
	laptop := s.laptop
	const remove, cost = "sheepctl cluster remove ", "survives the loss of 0 instead of 1"
	laptop.await("sheepctl cluster transfer a")
	members := laptop.unchanged("sheepctl cluster members -o name")
	for _, flags := range []string{"", "--yes", "--dry-run", "--timeout 1m --yes", "--servers a,b,c --yes"} {
		laptop.fails(remove+"c "+flags, "c is a server", "--server-only", "--machine")
	}
	laptop.fails(remove+"root@c --yes", "c is a server", "No machine was changed")
	laptop.ok("echo server | script -qec '"+remove+"c --dry-run' /dev/null", "[server/machine]", "only server c")
	laptop.ok("echo machine | script -qec '"+remove+"c --dry-run' /dev/null", "node c and server c")
	laptop.fails("echo y | script -qec '"+remove+"c --yes' /dev/null", "neither server nor machine")
	laptop.fails("echo n | script -qec '"+remove+"c --servers a,b,c --yes' /dev/null", "Remove its whole machine", "canceled")
	laptop.ok(remove+"c --server-only --dry-run", "only server c", cost, "nothing was changed")
	laptop.ok(remove+"c --machine --dry-run", "node c and server c", cost, "nothing was changed")
	laptop.fails(remove+"c --server-only", cost, "--yes")
	laptop.fails(remove+"c --server-only --machine", "give one of them")
	laptop.fails(remove+"d --server-only", "there is no server d")
	laptop.fails("echo n | script -qec '"+remove+"c --server-only' /dev/null", cost, "[y/N]", "canceled")
	laptop.fails("script -qec '"+remove+"nobody' /dev/null", "there is no server nobody")
	members()
}
