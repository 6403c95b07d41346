package lifecycle

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// member is a machine of TestYear's cluster. Every member is a node.
type member struct {
	*host
	server   bool
	database bool // it has the label that the database selects
	settings settings

	off, frozen bool
	// damaged keeps a second accident away from the machine.
	damaged  bool
	snapshot *snapshot
}

// snapshot describes the copy of a machine's disk.
type snapshot struct {
	taken    time.Time
	settings settings
}

// buyMachine boots a blank machine, to which both laptops can log in.
func (y *team) buyMachine() *member {
	number := len(y.hosts) - 1 // the store and the second laptop are hosts too
	h := y.addHost(fmt.Sprint("m", number), byte(100+number))
	y.note("boot the blank machine %s at %s", h.Name, h.IP)
	h.ok("ln -s /builds/restic /usr/bin/; mount --make-rshared /\n" + rebootable)
	copyHome(y.laptop, y.colleague, ".ssh")
	return &member{host: h, settings: y.settings}
}

// discard takes a machine away for ever.
func (y *team) discard(m *member) {
	y.switchOff(m)
	y.members = slices.DeleteFunc(y.members, func(other *member) bool { return other == m })
	must(y.t, os.RemoveAll(m.disk))
}

// succeed notes that a machine has taken another's place.
func (y *team) succeed(old, successor *member) {
	successor.server = old.server
	successor.database = old.database
	successor.settings = old.settings
	y.members = append(y.members, successor)
	y.discard(old)
}

// pick draws an undamaged machine that suits, or returns nil.
func (y *team) pick(suits func(*member) bool) *member {
	suitable := slices.DeleteFunc(slices.Clone(y.members), func(m *member) bool { return m.damaged || !suits(m) })
	if len(suitable) == 0 {
		return nil
	}
	return suitable[y.random.IntN(len(suitable))]
}

func anyMember(*member) bool { return true }

// switchOff returns when the kernel has released the machine's disk.
func (y *team) switchOff(m *member) {
	if !m.off {
		y.note("switch %s off", m.Name)
	}
	m.powerOff()
	m.off = true
	m.frozen = false
	await(y.t, func() error {
		devices, err := filepath.Glob("/sys/block/loop*/loop/backing_file")
		for _, device := range devices {
			if file, err := os.ReadFile(device); err == nil && strings.HasPrefix(string(file), m.disk+"/") {
				return fmt.Errorf("%s is still %s", device, file)
			}
		}
		return err
	})
}

// switchOn first takes a snapshot of the disk, unless there is one. A later step may restore it.
func (y *team) switchOn(m *member) {
	if m.snapshot == nil && !m.damaged {
		y.note("take a snapshot of the disk of %s", m.Name)
		must(y.t, exec.Command("cp", m.disk+"/disk", m.disk+"/snapshot").Run())
		m.snapshot = &snapshot{taken: time.Now(), settings: m.settings}
	}
	y.powerOn(m)
}

func (y *team) powerOn(m *member) {
	y.note("switch %s on", m.Name)
	var err error
	m.Machine, err = m.PowerOn()
	must(y.t, err)
	y.start(m.host)
	m.off = false
}

func (y *team) finishReboots() {
	for _, m := range y.members {
		if !m.off && exists(m.path("/run/shut-down")) {
			y.switchOff(m)
			y.switchOn(m)
		}
	}
}

// setFrozen stops or resumes all processes of a machine. Its kernel still responds.
func (y *team) setFrozen(m *member, frozen bool) {
	verb, state := "thaw", "0"
	if frozen {
		verb, state = "freeze", "1"
	}
	y.note("%s all processes of %s", verb, m.Name)
	must(y.t, os.WriteFile(m.cgroup+"/cgroup.freeze", []byte(state), 0))
	m.frozen = frozen
}

// saveJournals keeps the evidence for an objection. The flag -artifacts makes it outlive the test.
func (y *team) saveJournals(since time.Time) {
	evidence, err := y.query("sheepctl get nodes,pods,pvc,pv,events -A -o wide --request-timeout 10s")
	evidence += fmt.Sprintln("\n", err)
	for _, m := range y.members {
		if !m.off && !m.frozen {
			journal, err := m.try(fmt.Sprint("journalctl --output=short-precise --unit='shepherd-*' --since=@", since.Unix()-30))
			evidence += fmt.Sprintf("journal of %s (%v):\n%s\n", m.Name, err, journal)
		}
	}
	name := filepath.Join(y.t.ArtifactDir(), since.Format("150405")+".log")
	must(y.t, os.WriteFile(name, []byte(evidence), 0o644))
	y.t.Log("with -artifacts, the events and journals stay in", name)
}
