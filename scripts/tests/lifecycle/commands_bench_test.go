package lifecycle

import (
	"flag"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"
)

var (
	timedMachines = flag.Int("lifecycle.machines", 0, "time the commands over SSH on this many machines, from 3 to 90")
	timedCommands = flag.String("lifecycle.commands", "", "after the installation, time only the commands that match this pattern")
	timedBaseline = flag.String("lifecycle.baseline", "", "also time the repeatable commands with this sheepctl, in -lifecycle.work")
)

// TestTimesOfCommands prints the wall time, the client's CPU time and the SSH logins of the commands over SSH.
// Three machines are servers, and all are nodes. It is a test only because the machines' fixture needs one.
//
//gate:optional it is a benchmark, which `scripts/bench commands` runs
func TestTimesOfCommands(t *testing.T) {
	if *timedMachines == 0 {
		t.Skip("it needs -lifecycle.machines")
	}
	selected, err := regexp.Compile(*timedCommands)
	must(t, err)
	var names []string
	for i := range *timedMachines {
		names = append(names, fmt.Sprint("m", i+1))
	}
	s := newSite(t, names...)
	laptop, last := s.laptop, names[len(names)-1]
	s.hosts[last].ok(rebootable)
	laptop.ok(fmt.Sprintf("printf '%%s\\n' 'servers: [m1, m2, m3]' 'workers: [%s]' 'from: /builds/new/bin' >cluster.yaml",
		strings.Join(names, ", ")))
	s.timeCommand("up", "sheepctl cluster up -f cluster.yaml")

	timeIfSelected := func(name, command string) {
		if selected.MatchString(name) {
			s.timeCommand(name, command)
		}
	}
	clients := []string{"sheepctl"}
	if *timedBaseline != "" {
		clients = []string{"/builds/" + *timedBaseline, "sheepctl"}
	}
	for i, client := range clients {
		cluster := client + " cluster "
		timeIfSelected("no-change", cluster+"up -f cluster.yaml")
		timeIfSelected("nothing-newer", cluster+"upgrade -f cluster.yaml --no-encryption --backup unused.backup")
		if selected.MatchString("setting") {
			laptop.ok(fmt.Sprintf("sed -i /^worker-settings/d cluster.yaml; echo 'worker-settings: {max-pods: %d}' >>cluster.yaml", 50+i))
			s.timeCommand("setting", cluster+"up -f cluster.yaml")
		}
	}
	timeIfSelected("status", "sheepctl cluster status")
	timeIfSelected("describe", "sheepctl cluster describe -f cluster.yaml")
	timeIfSelected("image-import", "sheepctl image import --all-nodes /builds/web.tar")
	timeIfSelected("image-list", "sheepctl image list --all-nodes")
	timeIfSelected("rotate-ca", "sheepctl cluster rotate-ca --now")
	timeIfSelected("reboot", "sheepctl cluster reboot --yes "+last)
	if selected.MatchString("replace") {
		s.addHost("spare", byte(len(names)+1))
		s.timeCommand("replace", "sheepctl cluster replace m2 spare --from /builds/new/bin --yes")
	}
	laptop.ok("cp -r /builds/new/bin release; echo >>release/shepherd") // an upgrade goes by this program's checksum
	timeIfSelected("upgrade", "sheepctl cluster upgrade --from release --no-encryption --backup upgrade.backup")
	timeIfSelected("remove", "sheepctl cluster remove --machine --yes "+last)
}

// timeCommand runs a command on the laptop, and logs its output, whose lines have times. Its CPU time includes that of ssh.
func (s *site) timeCommand(name, command string) {
	s.t.Helper()
	began := time.Now()
	s.withPower(command + " >log 2>&1; times >cpu")
	wall := time.Since(began)

	var cpu time.Duration
	for part := range strings.FieldsSeq(s.laptop.ok("tail -1 cpu")) { // the children's user and system time, as 0m1.5s
		spent, err := time.ParseDuration(part)
		must(s.t, err)
		cpu += spent
	}
	load, _, _ := strings.Cut(s.laptop.ok("cat /proc/loadavg"), " ")
	fmt.Printf("machines=%d\t%6.1f s\t%5.2f s CPU\t%3d logins\tload %s\t%s: %s\n",
		*timedMachines, wall.Seconds(), cpu.Seconds(), s.loginsSince(began), load, name, command)
	s.t.Log(s.laptop.ok("cat log"))
}

// loginsSince reads the journals of all hosts. A reboot empties the journal of its host.
func (s *site) loginsSince(began time.Time) (count int) {
	journal := fmt.Sprintf("journalctl --output=cat --unit=ssh --since=@%.3f", float64(began.UnixMilli())/1000)
	for _, h := range s.hosts {
		count += strings.Count(h.ok(journal), "Accepted publickey")
	}
	return count
}
