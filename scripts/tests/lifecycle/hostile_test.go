package lifecycle

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// hostileShell prints, reads its input, spoils the environment, and refuses what csh or fish would misread.
const hostileShell = `printf '%s\n' '#!/bin/sh' 'printf "Welcome! "; echo "no terminal" >&2; read -r name; read -r answer' \
	'case $2 in *[\!\\]* | *"
"*) echo "Event not found." >&2; exit 1; esac' \
	'umask 777; export PATH=/nowhere SHEPHERD_LOG_LEVEL=loud; exec /bin/sh "$@"' >/usr/bin/hostile
chmod 755 /usr/bin/hostile; sed -i -E '/^(root|admin):/s|[^:]*$|/usr/bin/hostile|' /etc/passwd
mount -t tmpfs -o noexec,size=1m tmpfs /tmp`

// breakUtilities replaces programs with one that notes its use and fails.
func (h *host) breakUtilities(names string) {
	h.t.Helper()
	for name := range strings.FieldsSeq(names) {
		must(h.t, os.WriteFile(h.path("/usr/bin/"+name), []byte("#!/bin/sh\necho $0 >>/run/used; exit 1\n"), 0o755))
	}
}

// TestHostileMachines takes a cluster through its life on machines whose shells and utilities are of no use.
//
//gate:release operations
func TestHostileMachines(t *testing.T) {
	s := newSite(t, "a", "b", "c")
	laptop, a, b, c := s.laptop, s.hosts["a"], s.hosts["b"], s.hosts["c"]
	for _, h := range s.hosts {
		h.ok(hostileShell + `; printf '#!/bin/sh\necho restic 0.14.0\n' >/usr/bin/restic; chmod 755 /usr/bin/restic`)
		h.ok("rm /usr/bin/rpm") // Debian's rpm runs bash to find its database
		h.breakUtilities("base64 bash cp cut date dd df du env find grep id mktemp mv sed sha256sum sort stat sync tail tar timeout tr true wc")
	}
	a.breakUtilities("cat")
	out := laptop.ok(`printf '%s\n' 'servers: [a]' 'workers: [admin@b]' >cluster.yaml; `+upWithFile, "1 server(s) and 1 node(s)")
	if n := strings.Count(out, "uploading sheepctl"); n != 2 {
		t.Errorf("sheepctl was uploaded %d times, want once for each machine", n)
	}
	laptop.runWithVolume(b)

	// A machine with this release needs no upload, and so no utility at all.
	for _, h := range []*host{a, b} {
		h.breakUtilities("cat chmod head mkdir rm uname")
	}
	laptop.ok(`echo 'worker-settings: {max-pods: 50}' >>cluster.yaml; `+upWithFile, "agent b is healthy with the new settings")
	c.breakUtilities("cat")
	// This template makes the nodes refuse the move, so the volume is copied through the laptop.
	laptop.ok(`sheepctl create deployment pinned --image=test/web:1 --replicas=0
		sheepctl patch deployment pinned -p '{"spec":{"template":{"spec":{"nodeName":"elsewhere",
			"volumes":[{"name":"data","persistentVolumeClaim":{"claimName":"data"}}]}}}}'`)
	laptop.ok("sheepctl cluster replace b c --yes", "the nodes cannot move claim default/data", "comparing the copy",
		"the old agent's data is now in", "c has replaced b")
	c.ok(`read -r text <"$(echo /var/lib/shepherd/local-volumes/pvc-*/file)"; echo $text`, "precious")
	laptop.ok("sheepctl backup save plain --no-encryption; sheepctl cluster restore plain --servers a --workers c --yes", "the cluster is restored")
	for _, h := range s.hosts {
		h.ok(`for f in /run/used /var/lib/shepherd-upload*; do [ ! -e $f ] || { echo $f; read -r first <$f; echo $first; exit 1; }; done`)
	}
}

// oracleRules are like those of Ubuntu on Oracle Cloud.
const oracleRules = `mkdir /etc/iptables; printf '%s\n' '*filter' \
	'-A INPUT -m state --state RELATED,ESTABLISHED -j ACCEPT' '-A INPUT -p icmp -j ACCEPT' '-A INPUT -i lo -j ACCEPT' \
	'-A INPUT -p tcp -m state --state NEW -m tcp --dport 22 -j ACCEPT' '-A INPUT -j REJECT --reject-with icmp-host-prohibited' \
	'-A FORWARD -j REJECT --reject-with icmp-host-prohibited' COMMIT >/etc/iptables/rules.v4`

// installIptables also copies the libraries that scripts/setup has found on this machine.
func (h *host) installIptables() {
	h.ok(`cp -a /builds/network/usr/lib /builds/network/usr/sbin /usr
		ln -s xtables-nft-multi /usr/sbin/iptables; ln -s xtables-nft-multi /usr/sbin/iptables-restore`)
	for _, name := range []string{"libmnl", "libnftnl", "libxtables"} {
		paths, err := filepath.Glob("/usr/lib/*-linux-gnu/" + name + ".so.*")
		must(h.t, err)
		for _, path := range paths {
			library, err := os.ReadFile(path)
			must(h.t, err)
			must(h.t, os.WriteFile(h.path(path), library, 0o644))
		}
	}
}

// TestUpBehindIptables follows the advice for a firewall that admits only SSH.
//
//gate:release operations
func TestUpBehindIptables(t *testing.T) {
	s := newSite(t, "a", "b")
	need(t, "network")
	laptop, a, b := s.laptop, s.hosts["a"], s.hosts["b"]
	const boot, up = "iptables-restore /etc/iptables/rules.v4", "sheepctl cluster up --servers a --workers b"
	for _, h := range s.hosts {
		h.installIptables()
		h.ok(oracleRules + "; " + boot)
	}
	blank := a.unchanged(installedFiles)
	out := laptop.ok("! "+up, "b cannot connect to a", "the firewall blocks TCP port 9876", "Nothing was installed")
	blank()
	if strings.Contains(out, "advertise") || strings.Contains(out, "ufw") {
		t.Error("the advice names another cause")
	}
	_, advice, _ := strings.Cut(out, "run this as root: ")
	advice, _, _ = strings.Cut(advice, "\n")
	a.ok(advice + "; " + boot)
	if out := laptop.ok(up, "1 server(s) and 1 node(s)"); strings.Contains(out, "firewall") {
		t.Error("the port is open, but there is a warning")
	}
	laptop.runPod("web", b)() // its DNS queries pass the chain FORWARD
}
