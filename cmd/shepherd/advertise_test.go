package main

import (
	"errors"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"

	"github.com/shepherd-project/shepherd/cluster/join"
	"github.com/shepherd-project/shepherd/cluster/pki"
	"github.com/shepherd-project/shepherd/scripts/machines"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// addPublicInterface gives a machine an interface with the default route, which leads nowhere.
func addPublicInterface(m *machines.Machine, ip net.IP) error {
	ns, err := netns.GetFromPid(m.PID())
	if err != nil {
		return err
	}
	defer ns.Close()
	h, err := netlink.NewHandleAt(ns)
	if err != nil {
		return err
	}
	defer h.Close()
	link := &netlink.Bridge{LinkAttrs: netlink.LinkAttrs{Name: "public"}}
	return errors.Join(h.LinkAdd(link), h.LinkSetUp(link), h.AddrAdd(link, &netlink.Addr{IPNet: &net.IPNet{IP: ip, Mask: net.CIDRMask(24, 32)}}),
		h.RouteReplace(&netlink.Route{Gw: net.IPv4(203, 0, 113, 254)}))
}

func TestAdvertiseWithPublicAndPrivateInterface(t *testing.T) {
	testenv.Root(t)
	dir := t.TempDir()
	lab, err := machines.New()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := lab.Close(); err != nil {
			t.Error(err)
		}
	})
	hosts := map[string]*machines.Machine{}
	for name, n := range map[string]byte{"a": 11, "b": 12} {
		if hosts[name], err = lab.Add(name, n); err == nil {
			err = addPublicInterface(hosts[name], net.IPv4(203, 0, 113, n))
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	server := func(name, says string, args ...string) *process {
		t.Helper()
		p := startOn(t, hosts[name], nil, append(args, "--mode=server", "--name", name, "--data-dir", filepath.Join(dir, name))...)
		eventually(t, 20*time.Second, says, func() error {
			if !strings.Contains(p.out.String(), says) {
				return errors.New("not in the log")
			}
			_, err := os.Stat(filepath.Join(dir, "a", "token", "server"))
			return err
		})
		return p
	}
	memberAt := func(name, want string) {
		t.Helper()
		eventually(t, 20*time.Second, want, func() error {
			if _, got := join.PeekServer(filepath.Join(dir, name)); got != want {
				return &unexpected{got}
			}
			return nil
		})
	}
	server("a", "--advertise 10.99.0.11", "--bootstrap").kill() // the first server cannot know, and says so
	server("a", "", "--advertise=10.99.0.11")
	memberAt("a", "10.99.0.11:9876")

	joining := []string{"--join=198.51.100.1, https://10.99.0.11", "--token-file", filepath.Join(dir, "a", "token", "server")}
	server("b", "cannot reach it at 203.0.113.12:9876, set --advertise", "--join=10.99.0.11", joining[1], joining[2], "--advertise=203.0.113.12").kill()
	b := server("b", "", joining...)
	memberAt("b", "10.99.0.12:9876")
	b.kill()
	server("b", "advertise=10.99.0.12:9876") // without --join, too
}

// TestCheckNamesAdvertise: the first server advertises an address that the second machine cannot reach.
func TestCheckNamesAdvertise(t *testing.T) {
	l := newLab(t)
	a, b := l.server("a"), l.server("b")
	check(t, addPublicInterface(a.machine, net.IPv4(203, 0, 113, 11)))
	const public = "203.0.113.11:9876"
	a.run(t, "--bootstrap", "--addr=:9876", "--advertise", public).awaitReady()
	for address, want := range map[string]string{public: "restart the server with another --advertise", a.address: "responds with a certificate from the token's CA"} {
		p := startOn(t, b.machine, nil, "check", "--mode=server", "--data-dir", b.dir, "--advertise", b.address, "--join", address, "--token-file", a.token(pki.RoleServer))
		if code := p.wait(20 * time.Second); (code == 1) != (address == public) || !strings.Contains(p.out.String(), want) {
			t.Errorf("check with --join %s: exit %d, want %q", address, code, want)
		}
		t.Log(p.out)
	}
	// The check sees only the address in --join. The join itself tests the advertised one.
	b.run(t, "--join", a.address, "--token-file", a.token(pki.RoleServer)).awaitLog("restart a with an --advertise that b can reach")
}
