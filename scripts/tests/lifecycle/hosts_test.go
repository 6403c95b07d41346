package lifecycle

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"

	"github.com/shepherd-project/shepherd/scripts/machines"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// site is a network with the operator's laptop, whose ssh knows the other hosts and their keys.
type site struct {
	t       *testing.T
	lab     *machines.Lab
	laptop  *host
	hosts   map[string]*host
	cgroups []string // the parents of its hosts' cgroups
}

// host is a booted machine. Its methods run shell commands as root, without SSH.
type host struct {
	*machines.Machine
	t        *testing.T
	holder   int    // the parent of its systemd
	disk     string // the directory that outlives a reboot
	cgroup   string // in the v2 hierarchy
	powerOff func()
	// remote runs the scripts of a virtual machine.
	remote func(script string) (string, error)
}

func newSite(t *testing.T, names ...string) *site {
	t.Helper()
	return newSiteOn(t, machines.IPv4Only, names...)
}

func newSiteOn(t *testing.T, families machines.Families, names ...string) *site {
	t.Helper()
	testenv.Root(t)
	t.Parallel()
	need(t, "base", "web.tar", "dist", "new")
	testenv.Program(t, "mkfs.ext4")
	lab, err := machines.NewWith(families)
	must(t, err)
	t.Cleanup(func() { must(t, lab.Close()) })
	s := &site{t: t, lab: lab, hosts: map[string]*host{}, cgroups: siteCgroups(t)}
	s.laptop = s.boot("laptop", 100)
	s.laptop.ok(`ssh-keygen -q -t ed25519 -N '' -f ~/.ssh/id_ed25519; ln -s /builds/new/bin/sheepctl /usr/bin/`)
	for i, name := range names {
		s.addHost(name, byte(i+1))
	}
	return s
}

// addHost boots a blank machine, to which the laptop can log in.
func (s *site) addHost(name string, number byte) *host {
	h := s.boot(name, number)
	key := s.laptop.ok("cat .ssh/id_ed25519.pub")
	hostKey := h.ok(`echo '` + key + `' >/etc/ssh/authorized_keys; cat /etc/ssh/ssh_host_ed25519_key.pub`)
	s.laptop.ok(fmt.Sprintf(`printf 'Host %s\nHostName %s\n' >>.ssh/config; echo '%[2]s %s' >>.ssh/known_hosts`, name, h.IP, hostKey))
	s.hosts[name] = h
	return h
}

func (s *site) boot(name string, number byte) *host {
	t := s.t
	m, err := s.lab.Add(name, number)
	must(t, err)
	h := &host{Machine: m, t: t, disk: t.TempDir(), powerOff: func() {}}
	t.Cleanup(func() { h.powerOff() })
	s.start(h)
	t.Cleanup(func() {
		if t.Failed() {
			log, err := h.try("journalctl --lines=15 --output=cat --unit='shepherd-*'")
			t.Logf("journal of %s (%v):\n%s", name, err, log)
		}
	})
	return h
}

// start runs systemd on a machine that is on.
func (s *site) start(h *host) {
	t, m := s.t, h.Machine
	script, err := filepath.Abs("testdata/boot")
	must(t, err)
	cgroups := hostCgroups(t, s.cgroups)
	h.cgroup = cgroups[0]
	cmd := exec.Command("unshare", append([]string{"--pid", "--fork", "--mount", "--uts", "--ipc", script, h.Name, work + "/base", h.disk, work}, cgroups...)...)
	cmd.Stderr = os.Stderr
	must(t, m.Start(cmd))
	h.holder = cmd.Process.Pid
	h.powerOff = sync.OnceFunc(func() {
		must(t, m.PowerOff())
		_ = cmd.Wait() // killed
		<-m.Gone()
		h.holder = 0 // another process may get that ID
	})
	await(t, func() error { // until then, a command would run on the real root
		_, err := os.Stat(h.path("/cgroup-v1"))
		return err
	})
	h.await("systemctl is-active ssh")
}

// path is where the test sees a file of the machine.
func (h *host) path(name string) string { return fmt.Sprintf("/proc/%d/root%s", h.holder, name) }

func (h *host) addAddress(ip string) {
	h.editLink(func(links *netlink.Handle, eth netlink.Link) {
		must(h.t, links.AddrAdd(eth, &netlink.Addr{IPNet: netlink.NewIPNet(net.ParseIP(ip))}))
	})
}

// moveTo replaces the machine's IPv4 address, as a new DHCP lease does.
func (h *host) moveTo(ip string) {
	h.editLink(func(links *netlink.Handle, eth netlink.Link) {
		own, err := links.AddrList(eth, netlink.FAMILY_V4)
		must(h.t, err)
		must(h.t, links.AddrDel(eth, &own[0]))
		must(h.t, links.AddrAdd(eth, &netlink.Addr{IPNet: &net.IPNet{IP: net.ParseIP(ip), Mask: own[0].Mask}}))
	})
}

func (h *host) editLink(edit func(*netlink.Handle, netlink.Link)) {
	ns, err := netns.GetFromPid(h.PID())
	must(h.t, err)
	defer ns.Close()
	links, err := netlink.NewHandleAt(ns)
	must(h.t, err)
	defer links.Close()
	eth, err := links.LinkByName("eth0")
	must(h.t, err)
	edit(links, eth)
}

// try passes the script on standard input, as a user who types it does.
func (h *host) try(script string) (string, error) {
	if h.remote != nil {
		return h.remote(script)
	}
	if h.holder == 0 {
		return "", fmt.Errorf("%s is off", h.Name)
	}
	cmd := exec.Command("nsenter", fmt.Sprint("--target=", h.holder), fmt.Sprintf("--pid=/proc/%d/ns/pid_for_children", h.holder), "--mount", "--uts", "--ipc", "--net", "sh", "-e")
	cmd.Env = []string{"HOME=/root", "PATH=/usr/local/bin:/usr/sbin:/usr/bin"}
	cmd.Stdin = strings.NewReader("{ umask 022; cd\n" + script + "\n} </dev/null")
	out, err := cmd.CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%s: %s: %w\n%s", h.Name, script, err, out)
	}
	return strings.TrimSpace(string(out)), err
}

// ok expects success, and output with these parts in order.
func (h *host) ok(script string, want ...string) string {
	h.t.Helper()
	out, err := h.try(script)
	must(h.t, err)
	must(h.t, inOrder(out, want...))
	if len(want) > 0 {
		h.t.Logf("%s# %s\n%s", h.Name, script, out)
	}
	return out
}

// fails is ok for a command that must fail.
func (h *host) fails(script string, want ...string) {
	h.t.Helper()
	h.ok("if "+script+"; then echo 'it should have failed'; exit 1; fi", want...)
}

func (h *host) await(script string) {
	h.t.Helper()
	await(h.t, func() error {
		_, err := h.try(script)
		return err
	})
}

// unchanged returns a check that the script still prints the same.
func (h *host) unchanged(script string) func() {
	h.t.Helper()
	before := h.ok(script)
	return func() {
		h.t.Helper()
		if now := h.ok(script); now != before {
			h.t.Fatalf("%s: %s\nwas: %s\nis: %s", h.Name, script, before, now)
		}
	}
}

const (
	installedFiles = `find /etc /usr /var/lib -maxdepth 3 -name 'shepherd*'`
	daemons        = `systemctl show -p MainPID shepherd-server shepherd-agent`
)

// runPod starts a pod on a node. It returns a check that the same process still serves, and
// resolves cluster names.
func (h *host) runPod(name string, node *host) func() {
	h.t.Helper()
	node.ok("sheepctl image import /builds/web.tar")
	h.ok(fmt.Sprintf(`sheepctl run %s --image=test/web:1 --overrides='{"spec":{"nodeName":%q}}' -- %[1]s; sheepctl wait pod/%[1]s --for=condition=Ready --timeout=3m`, name, node.Name))
	ip := h.ok("sheepctl get pod " + name + " -o jsonpath={.status.podIP}")
	process := node.unchanged("pgrep -f 'web " + name + "$'")
	status := h.unchanged("sheepctl get pod " + name + " -o jsonpath='{.metadata.uid} {..restartCount} {..containerID}'")
	return func() {
		h.t.Helper()
		await(h.t, func() error {
			_, err := node.Get(h.t.Context(), "http://"+net.JoinHostPort(ip, "8080")+"/lookup/host/kubernetes.default")
			return err
		})
		process()
		status()
	}
}
