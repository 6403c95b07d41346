package firewall

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// unlockFirewalld is the remedy for a table that firewalld owns. The administrator runs it, because the reload can
// close ports. The setting may be missing from the file, and the file is a symbolic link on Fedora.
const unlockFirewalld = "save firewalld's temporary rules with --permanent, if it has any, and run this as root: " +
	"sed -i --follow-symlinks -e '$a NftablesTableOwner=no' -e /^NftablesTableOwner=/d /etc/firewalld/firewalld.conf && firewall-cmd --reload"

// advise returns a remedy that ends with one command, which opens the port in all those chains.
func advise(traces []*trace, etc string) string {
	var commands []string
	remedy := "run this as root: "
	for _, tr := range traces {
		now, atBoot := tr.opening(etc)
		if atBoot == "" {
			remedy = "add this rule to what loads the firewall at boot, and run it as root: "
		}
		for _, command := range []string{now, atBoot} {
			if command != "" && !slices.Contains(commands, command) {
				commands = append(commands, command)
			}
		}
	}
	return remedy + strings.Join(commands, " && ")
}

// opening returns the commands that open the port now, and for later boots. The second is empty if the rules
// come from an unknown place. Files get just one line, because a dump would also save the rules of Docker.
func (tr *trace) opening(etc string) (now, atBoot string) {
	port := tr.syn.to.Port()
	if zone := tr.zone(); zone != "" || tr.table.zoned {
		options := fmt.Sprintf("--add-port=%d/tcp", port)
		if zone != "" {
			options = "--zone=" + zone + " " + options
		}
		return "firewall-cmd " + options, "firewall-cmd --permanent " + options
	}
	if tr.passesUFW() {
		both := fmt.Sprintf("ufw allow %d/tcp", port)
		return both, both
	}
	nft, isNFT := tr.table.editor.(nftEditor)
	if !isNFT {
		return tr.iptablesOpening(fmt.Sprint(tr.table.editor), etc)
	}
	rule := fmt.Sprintf("insert rule %s %s tcp dport %d accept", tr.table.name, tr.base.name, port)
	for _, name := range []string{"nftables.conf", "sysconfig/nftables.conf"} {
		file, err := filepath.EvalSymlinks(filepath.Join(etc, name))
		if err == nil && declares(readIncluding(file, etc, 0), tr.table.name, tr.base.name) { // else the file would no longer load
			// The empty line ends the last statement of an included file that has no final newline.
			return "nft " + rule, fmt.Sprintf("sed -i '$G; $a %s' %s", rule, file)
		}
	}
	if program := iptablesNFT(tr.table.ipv6); program != "" && !tr.table.dual && nft.table == "filter" && tr.base.name == "INPUT" {
		return tr.iptablesOpening(program, etc)
	}
	return "nft " + rule, ""
}

// iptablesNFT returns the name of an iptables that writes to nftables, or "".
func iptablesNFT(ipv6 bool) string {
	name := "iptables"
	if ipv6 {
		name = "ip6tables"
	}
	if path, err := exec.LookPath(name); err == nil {
		if path, err = filepath.EvalSymlinks(path); err == nil && strings.Contains(filepath.Base(path), "nft") {
			return name
		}
	}
	if _, err := exec.LookPath(name + "-nft"); err == nil {
		return name + "-nft"
	}
	return ""
}

var filterSection = regexp.MustCompile(`(?m)^\*filter`)

func (tr *trace) iptablesOpening(program, etc string) (now, atBoot string) {
	rule := fmt.Sprintf("-I INPUT -p tcp --dport %d -j ACCEPT", tr.syn.to.Port())
	now = program + " " + rule
	names := []string{"iptables/rules.v4", "sysconfig/iptables", "iptables/iptables.rules"} // Debian, Red Hat, Arch
	if tr.table.ipv6 {
		names = []string{"iptables/rules.v6", "sysconfig/ip6tables", "iptables/ip6tables.rules"}
	}
	for _, name := range names {
		file, err := filepath.EvalSymlinks(filepath.Join(etc, name))
		if err != nil {
			continue
		}
		if text, err := os.ReadFile(file); err == nil && filterSection.Match(text) {
			return now, fmt.Sprintf(`sed -i '/^\*filter/,/^COMMIT/s/^COMMIT/%s\n&/' %s`, rule, file)
		}
	}
	if _, err := exec.LookPath("netfilter-persistent"); err == nil {
		return now, "netfilter-persistent save"
	}
	return now, ""
}

var (
	nftComment     = regexp.MustCompile(`#.*`)
	nftInclude     = regexp.MustCompile(`(?m)^\s*include\s+"([^"]+)"`)
	nftDeclaration = regexp.MustCompile(`\b(table|chain)((?:[ \t]+[\w.-]+)+)`)
)

// readIncluding returns a file of nft with those that it includes. It leaves out what cannot be read.
func readIncluding(file, etc string, depth int) string {
	const maxDepth = 4
	text, err := os.ReadFile(file)
	if err != nil || depth > maxDepth {
		return ""
	}
	return nftInclude.ReplaceAllStringFunc(nftComment.ReplaceAllString(string(text), ""), func(line string) string {
		pattern := nftInclude.FindStringSubmatch(line)[1]
		if !filepath.IsAbs(pattern) {
			pattern = filepath.Join(etc, pattern)
		}
		files, _ := filepath.Glob(pattern) // a bad pattern matches nothing
		var included strings.Builder
		for _, file := range files {
			included.WriteString("\n" + readIncluding(file, etc, depth+1))
		}
		return included.String()
	})
}

// declares reports whether a text of nft has a chain. table includes its family, whose default is ip.
func declares(text, table, chain string) bool {
	current := ""
	for _, m := range nftDeclaration.FindAllStringSubmatch(text, -1) {
		words := strings.Join(strings.Fields(m[2]), " ")
		switch {
		case m[1] == "table":
			current = words
		case words == chain && (current == table || "ip "+current == table):
			return true
		case words == table+" "+chain || "ip "+words == table+" "+chain:
			return true
		}
	}
	return false
}
