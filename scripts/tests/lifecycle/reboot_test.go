package lifecycle

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
)

// rebootable lets a host shut down in order. Its last unit leaves a file in place of the reboot system
// call, and the next boot starts the enabled units.
const rebootable = `cd /etc/systemd/system; mkdir ssh.service.d
printf '%s\n' '[Unit]' Wants=multi-user.target '[Service]' ExecStartPre= >ssh.service.d/reboot.conf
printf '%s\n' '[Unit]' DefaultDependencies=no 'Requires=shutdown.target final.target' 'After=shutdown.target final.target' \
	'[Service]' Type=oneshot 'ExecStart=touch /run/shut-down' >systemd-reboot.service
systemctl daemon-reload`

// pendingUpgrade installs a package, edits its configuration file, and offers apt a version with another one.
// Each upgrade adds a line to /etc/patches.
const pendingUpgrade = `mkdir -p /srv/tool/p/DEBIAN /srv/tool/p/etc /etc/apt; cd /srv/tool
echo /etc/tool.conf >p/DEBIAN/conffiles
printf '#!/bin/sh\n[ -z "$2" ] || echo patched >>/etc/patches\n' >p/DEBIAN/postinst; chmod 755 p/DEBIAN/postinst
for version in 1 2; do
	printf '%s\n' 'Package: tool' "Version: $version" 'Architecture: all' 'Maintainer: none' 'Description: test' >p/DEBIAN/control
	echo $version >p/etc/tool.conf; dpkg-deb --build p $version.deb
done
dpkg -i 1.deb; echo edited >/etc/tool.conf
{ cat p/DEBIAN/control; echo 'Filename: ./2.deb'; echo "Size: $(wc -c <2.deb)"; echo "SHA256: $(sha256sum <2.deb | cut -c-64)"; } >Packages
echo 'deb [trusted=yes] file:/srv/tool ./' >/etc/apt/sources.list`

// interruptAt starts a command on the laptop, and sends it a signal once its output has the text.
func (s *site) interruptAt(text, signal, command string) {
	s.t.Helper()
	s.laptop.ok(fmt.Sprintf(`: >log; %s >log 2>&1 &
		until grep -q '%s' log; do kill -0 $! || { cat log; exit 1; }; sleep 0.1; done; kill -%s $!; ! wait $!`, command, text, signal))
}

// whileAway starts a command while a host is shut down, and boots hosts only once that waits.
func (s *site) whileAway(h *host, command string) (rebooted []string) {
	s.t.Helper()
	h.await("test -e /run/shut-down")
	s.laptop.ok(`rm -f status; : >log; { ` + command + ` && echo 0 >status || echo 1 >status; } >log 2>&1 &
		until grep -q 'waiting up to 15m' log || [ -s status ]; do sleep 0.2; done`)
	return s.withPower("until [ -s status ]; do sleep 0.2; done; exit $(cat status)")
}

// withPower runs a script on the laptop, and boots each host that shuts down meanwhile. It returns their
// names in order. The script writes its output to the file log.
func (s *site) withPower(script string) (rebooted []string) {
	s.t.Helper()
	done := make(chan error, 1)
	go func() {
		_, err := s.laptop.try(script)
		done <- err
	}()
	for poll := time.Tick(200 * time.Millisecond); ; {
		select {
		case err := <-done:
			if err != nil {
				s.t.Fatalf("%v\n%s", err, s.laptop.ok("cat log"))
			}
			return rebooted
		case <-poll:
		}
		for _, h := range s.hosts {
			if exists(h.path("/run/shut-down")) {
				s.powerCycle(h)
				rebooted = append(rebooted, h.Name)
			}
		}
	}
}

// powerCycle also requires that the host is the only one that is away.
func (s *site) powerCycle(h *host) {
	h.powerOff()
	for _, other := range s.hosts {
		if other != h {
			other.ok("systemctl is-active shepherd-agent; ! systemctl is-enabled --quiet shepherd-server || systemctl is-active shepherd-server")
		}
	}
	var err error
	h.Machine, err = h.PowerOn()
	must(s.t, err)
	s.start(h)
}

// rebootAll needs the servers a, b and c, the worker d, and cluster.yaml.
func (s *site) rebootAll() {
	t, laptop, c, d := s.t, s.laptop, s.hosts["c"], s.hosts["d"]
	for _, h := range s.hosts {
		h.ok(rebootable)
		h.ok(pendingUpgrade)
	}
	const reboot = "sheepctl cluster reboot "
	const cordoned = `sheepctl get nodes -o 'jsonpath={.items[?(@.spec.unschedulable)].metadata.name}'`
	wantCordoned := func(want string) {
		t.Helper()
		if got := laptop.ok(cordoned); got != want {
			t.Fatalf("cordoned nodes = %q, want %q", got, want)
		}
	}
	volume := laptop.runWithVolume(d)
	laptop.ok("sheepctl cordon b")
	laptop.fails(reboot+"e", "e is none of the machines")
	laptop.fails(reboot+"''", "empty")
	laptop.runPod("bare", c)
	laptop.fails(reboot+"c", "no controller will replace them: default/bare", "--yes", "No machine was changed")
	laptop.ok("sheepctl delete pod bare --now")

	c.ok("systemctl stop shepherd-server")
	laptop.await("sheepctl cluster status | grep '^c .* false '")
	laptop.fails(reboot+"a --timeout 1s", "only while all others are healthy", "No machine was changed")
	c.ok("systemctl start shepherd-server")
	wantCordoned("b")

	// A second command is refused while the first runs. A failed command reboots nothing.
	running := d.unchanged(daemons + "; pgrep -f 'web db$'")
	laptop.ok(reboot+"d --dry-run", "down until it is back: default/db-0", "what the command would cost")
	laptop.ok(reboot + `--run 'pwd; touch /run/began; until [ -e /run/end ]; do sleep 0.2; done; echo "it'\''s broken"; exit 7' >log 2>&1 &
		until ssh d test -e /run/began; do kill -0 $! || { cat log; exit 1; }; sleep 1; done
		sheepctl cluster up -f cluster.yaml >second 2>&1 || true; ssh d touch /run/end; ! wait $!`)
	laptop.ok("cat second", "root@laptop", "for `sheepctl cluster reboot`", "Wait until that has ended", "No machine was changed")
	laptop.ok("cat log", "d: draining", "d: | /root", "d: | it's broken", "failed with code 7", "not stopped: default/db-0", "Node d is cordoned")
	s.interruptAt("still running the command on d", "INT", reboot+"d --run 'while [ -e /run/end ]; do sleep 0.2; done'")
	laptop.ok("cat log", "interrupted", "may still run", "sheepctl uncordon d", "run the same command again")
	d.ok("rm /run/end")
	running()
	wantCordoned("b d")

	// Killed while the first machine is away. The next run takes the lease over, and does not reboot it again.
	const count = " && echo ran >>/etc/patches'"
	s.interruptAt("the machine is not back", "KILL", reboot+"--run 'apt-get update && apt-get -y dist-upgrade"+count)
	began := time.Now()
	var order []string
	s.follow("how-to/reboot-machines.md", replace("--dry-run", "a --dry-run"), hook{"--run", func(command string) string {
		order = s.whileAway(d, strings.TrimSuffix(command, "'")+count)
		return "cat log"
	}})
	t.Logf("rebooted %v; the second run took %v", order, time.Since(began).Round(time.Second))
	if got := strings.Join(slices.Sorted(slices.Values(order)), ""); got != "abcd" || order[0] != "d" {
		t.Errorf("rebooted %v, want d and then each server once", order)
	}
	laptop.ok("cat log", "d: was rebooted by the interrupted run", "uncordoning node d", "node b stays cordoned")
	for _, h := range s.hosts {
		if got := h.ok("cat /etc/patches /etc/tool.conf"); got != "patched\nran\nedited" {
			t.Errorf("the command on %s left %q, want one upgrade, one run and the edited file", h.Name, got)
		}
	}
	wantCordoned("b")
	laptop.ok("sheepctl wait pod/db-0 --for=condition=Ready --timeout=0; sheepctl uncordon b")
	volume()
	laptop.fails("sheepctl -n kube-system get secret/shepherd-reboot || sheepctl -n kube-system get lease/shepherd-cluster-operation")
}

// The API, the lease and the progress are all away during the reboot.
//
//gate:release operations
func TestRebootOnlyMachine(t *testing.T) {
	s := newSite(t, "a")
	laptop, a := s.laptop, s.hosts["a"]
	a.ok(rebootable)
	laptop.ok("sheepctl cluster up admin@a")
	volume := laptop.runWithVolume(a)
	laptop.fails("sheepctl cluster reboot", "it is the only node", "default/db-0", "the API is unavailable", "--yes", "No machine was changed")
	const reboot = "sheepctl cluster reboot a --yes"
	s.interruptAt("the machine is not back", "INT", reboot)
	laptop.ok("cat log", "interrupted", "down until it is back: default/db-0")
	if got := s.whileAway(a, reboot); !slices.Equal(got, []string{"a"}) {
		t.Errorf("rebooted %v, want a", got)
	}
	laptop.ok("cat log; sheepctl wait pod/db-0 --for=condition=Ready --timeout=0", "new boot ID", "1 machine(s) are rebooted and healthy")
	a.ok("pgrep -f 'web db$'")
	volume()
	laptop.fails("sheepctl -n kube-system get lease/shepherd-cluster-operation")
}
