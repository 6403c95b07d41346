package network

import (
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/vishvananda/netns"

	"github.com/shepherd-project/shepherd/agent/network/internal/firewall"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// guarded is a server's port behind a firewall, and a client outside.
type guarded struct {
	t            *testing.T
	node, street netns.NsHandle
	etc          string
}

const guardedPort = "203.0.113.1:9876"

func newGuarded(t *testing.T) *guarded {
	testenv.Programs(t, "nft", "iptables-nft", "iptables-nft-restore", "iptables-legacy", "iptables-legacy-restore")
	g := &guarded{t: t, etc: t.TempDir()}
	_, g.node = newNode(t, "a")
	g.street = outside(t, g.node)
	serveAt(t, g.node, ":9876", "api")
	return g
}

// load replaces the rules with those of a file, as a boot does. It returns a function that does so again.
func (g *guarded) load(program, name, text string) (boot func()) {
	g.t.Helper()
	file := filepath.Join(g.etc, name)
	check(g.t, os.MkdirAll(filepath.Dir(file), 0o755))
	check(g.t, os.WriteFile(file, []byte(text), 0o644))
	boot = func() { shell(g.t, g.node, "nft flush ruleset; "+program+" "+file) }
	boot()
	return boot
}

// want compares the check with what the kernel does. An open port gets more time, because the machine may be busy.
func (g *guarded) want(closed bool, rules string) (block firewall.Block) {
	g.t.Helper()
	check(g.t, inNetNS(g.node, func() (err error) {
		block, err = firewall.CheckPort(g.t.Context(), tableName, g.etc, guardedPort)
		return err
	}))
	if block.Closed != closed {
		g.t.Errorf("with %s: got %+v, want closed = %v", rules, block, closed)
	}
	if closed {
		if connects(g.street, guardedPort) {
			g.t.Errorf("with %s, the port is open", rules)
		}
		return block
	}
	check(g.t, inNetNS(g.street, func() error {
		conn, err := net.DialTimeout("tcp4", guardedPort, 30*time.Second)
		if err != nil {
			return err
		}
		return conn.Close()
	}))
	return block
}

// follow expects that the advice opens the port, now and after a boot.
func (g *guarded) follow(boot func(), rules string) {
	g.t.Helper()
	remedy := g.want(true, rules).Remedy
	command, lasts := strings.CutPrefix(remedy, "run this as root: ")
	if !lasts {
		g.t.Fatalf("the remedy %q does not last", remedy)
	}
	shell(g.t, g.node, command)
	g.want(false, command)
	boot()
	if block := g.want(false, "the saved rules"); block.Cause != "" {
		g.t.Errorf("after %s: %+v", command, block)
	}
}

func iptablesFile(rules string) string {
	return "*filter\n:other -\n:ufw-user-input -\n" + `-A INPUT -m state --state RELATED,ESTABLISHED -j ACCEPT
-A INPUT -p icmp -j ACCEPT
-A INPUT -i lo -j ACCEPT
-A INPUT -p tcp -m state --state NEW -m tcp --dport 22 -j ACCEPT
` + rules + "\n-A INPUT -j REJECT --reject-with icmp-host-prohibited\nCOMMIT\n"
}

func TestPortBehindIptables(t *testing.T) {
	for _, program := range []string{"iptables-nft-restore", "iptables-legacy-restore"} {
		t.Run(program, func(t *testing.T) {
			g := newGuarded(t)
			load := func(rules string) func() { return g.load(program, "iptables/rules.v4", iptablesFile(rules)) }
			for rules, closed := range map[string]bool{
				"-A INPUT -p udp --dport 9876 -j ACCEPT":                                    true,
				"-A INPUT -p tcp ! --dport 9000:9999 -j ACCEPT":                             true,
				"-A INPUT -p tcp -m multiport --dports 80,9000:9875,9877 -j ACCEPT":         true,
				"-A INPUT -i docker+ -j ACCEPT\n-A INPUT -d 192.0.2.0/24 -j ACCEPT":         true,
				"-A INPUT -m conntrack --ctstate ESTABLISHED,DNAT -j ACCEPT":                true,
				"-A INPUT -m addrtype --dst-type MULTICAST -j ACCEPT":                       true,
				"-A INPUT -j other\n-A other -p tcp -j RETURN\n-A other -j ACCEPT":          true,
				"-A INPUT -p tcp --syn --dport 9876 -m conntrack --ctstate NEW -j ACCEPT":   false,
				"-A INPUT -p tcp -m multiport --dports 80,9000:9999 -j ACCEPT":              false,
				"-A INPUT -s 203.0.113.0/24 -j ACCEPT":                                      false,
				"-A INPUT -i str+ -d 203.0.113.0/25 -m addrtype --dst-type LOCAL -j ACCEPT": false,
				"-A INPUT -g other": false,
			} {
				load(rules)
				g.want(closed, rules)
			}
			load("-A INPUT -j ufw-user-input")
			if got := g.want(true, "ufw").Remedy; got != "run this as root: ufw allow 9876/tcp" {
				t.Errorf("with ufw, the remedy is %q", got)
			}
			// ufw cannot open this one, although it is active.
			g.follow(load("-A INPUT -j REJECT\n-A INPUT -j ufw-user-input"), "a reject before ufw")
		})
	}
}

func nftablesFile(rules string) string {
	return `table inet filter {
	chain filter_IN_work_allow { tcp dport 22 accept; }
	chain filter_IN_work { jump filter_IN_work_allow; reject; }
	chain input {
		type filter hook input priority 0; policy drop;
		ct state vmap { established : accept, related : accept, invalid : drop }
		iif lo accept
		` + rules + `
	}
}`
}

func TestPortBehindNftables(t *testing.T) {
	g := newGuarded(t)
	load := func(rules string) func() { return g.load("nft -f", "nftables.conf", nftablesFile(rules)) }
	for rules, closed := range map[string]bool{
		"tcp dport { 22, 443 } accept":                            true,
		"tcp dport { 22, 9000-9875, 9877-9999 } accept":           true,
		"udp dport 9876 accept; meta nfproto ipv6 accept":         true,
		"ct status dnat accept; iifname \"wg*\" accept":           true,
		"tcp dport != 9000-9999 accept":                           true,
		"tcp dport { 22, 9876 } accept":                           false,
		"tcp dport { 22, 9000-9999 } ct state new counter accept": false,
		"tcp dport vmap { 22 : drop, 9876 : accept }":             false,
		"ip saddr . tcp dport { 203.0.113.9 . 9876 } accept":      false,
		"iifname { \"street\", \"lo\" } accept":                   false,
	} {
		load(rules)
		g.want(closed, rules)
	}
	load(`iifname "street" goto filter_IN_work`) // as firewalld does
	const firewalld = "firewall-cmd --zone=work --add-port=9876/tcp && firewall-cmd --permanent --zone=work --add-port=9876/tcp"
	if got := g.want(true, "a zone").Remedy; !strings.HasSuffix(got, firewalld) {
		t.Errorf("with a zone, the remedy is %q", got)
	}

	g.load("nft -f", "own.nft", nftablesFile(""))
	check(t, os.WriteFile(filepath.Join(g.etc, "nftables.conf"), []byte("table inet other { chain input { } }"), 0o644))
	if got := g.want(true, "rules of another file").Remedy; strings.Contains(got, "nftables.conf") {
		t.Errorf("the remedy %q would break that file", got)
	}
	g.follow(g.load("nft -f", "nftables.conf", `include "`+g.etc+"/*.nft\"\n"), "an included file")
}
