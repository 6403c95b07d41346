package e2e

import (
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/shepherd-project/shepherd/scripts/daemons"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// awaitOutput repeats a command until its output matches, and returns the groups.
func awaitOutput(t *testing.T, p *clientProgram, command, pattern string) (groups []string) {
	t.Helper()
	testenv.Eventually(t, command+" prints "+pattern, func() error {
		out, _ := p.try(t, "", strings.Fields(command)...)
		if groups = regexp.MustCompile(pattern).FindStringSubmatch(out); groups == nil {
			return errors.New(out)
		}
		return nil
	})
	return groups
}

// volumeMachine is a worker with one pod, which has a local volume.
type volumeMachine struct {
	t *testing.T
	w *daemons.Host
	p *clientProgram
}

func newVolumeMachine(t *testing.T, c *testCluster) volumeMachine {
	return volumeMachine{t, c.workers[0], space(t, c, "move", dataClaim+claimPod("db"))}
}

func (m volumeMachine) write(rows string) {
	m.t.Helper()
	m.p.run(m.t, "exec", "db", "--", "/tools", "write", "/data/file", rows)
}

func (m volumeMachine) wantRows(want string) {
	m.t.Helper()
	if got := awaitOutput(m.t, m.p, "exec db -- /tools show /data/file", `^\d+ rows$`)[0]; got != want {
		m.t.Fatalf("the pod reads %s, want %s", got, want)
	}
}

// wantWait requires a finding, and that the pod does not run. It returns the groups of the pattern.
func (m volumeMachine) wantWait(pattern string) []string {
	m.t.Helper()
	groups := awaitOutput(m.t, m.p, "doctor", pattern)
	m.t.Logf("doctor: %s", groups[0])
	if out, code := m.p.try(m.t, "", "exec", "db", "--", "/tools", "exit", "0"); code == 0 {
		m.t.Fatalf("the pod runs: %s", out)
	}
	return groups
}

// reboot cuts the power. The script runs while the machine is off, and its mounts are gone afterwards.
func (m volumeMachine) reboot(script string) {
	m.t.Helper()
	noError(m.t, m.w.PowerOff())
	whileOff := exec.Command("sh", "-ec", script)
	whileOff.Dir, whileOff.Stderr = m.w.Dir, m.t.Output()
	noError(m.t, whileOff.Run())
	noError(m.t, powerOn(m.w))
}

// stopAgent waits for the agent's end. SIGPWR stands for a shutdown of the machine.
func (m volumeMachine) stopAgent(signal syscall.Signal) {
	m.t.Helper()
	noError(m.t, m.w.Daemon.Signal(signal))
	testenv.Until(m.t, "the agent's end", func() bool { return !m.w.Daemon.Running() })
}

func (m volumeMachine) cleanup() {
	m.t.Helper()
	cmd := exec.Command(filepath.Join(binDir, "shepherd"), append([]string{"cleanup"}, m.w.Daemon.Args[:8]...)...)
	cmd.Stderr = m.t.Output()
	noError(m.t, m.w.Run(cmd))
}

// TestVolumesMoveToAnotherDisk moves the data directory, and then the local volumes. Each time, a later boot
// shows the original again.
//
//gate:release data
func TestVolumesMoveToAnotherDisk(t *testing.T) {
	testenv.Program(t, "mkfs.ext4")
	m := newVolumeMachine(t, ownCluster(t, 1))
	w, p := m.w, m.p

	// The machine shuts down, and its whole data directory is copied.
	m.write("1 rows")
	m.stopAgent(syscall.SIGPWR)
	m.reboot("mv data original; mkdir -m 700 data; tar -C original -cf - . | tar -C data -xf -")
	m.wantRows("1 rows")
	m.write("10 rows")

	// The original returns, and the operator gives up the later writes.
	m.reboot("rm -r data; mv original data")
	accept := m.wantWait("(?s)is not the directory that pods last used.*?`sheepctl (volume accept move/data)`")[1]
	if out, code := p.try(t, "", strings.Fields(accept)...); code == 0 || !strings.Contains(out, "--yes") {
		t.Fatalf("%s: exit code %d\n%s", accept, code, out)
	}
	p.run(t, strings.Fields(accept+" --yes")...)
	m.wantRows("1 rows")
	m.write("100 rows")

	// The volumes move as storage.md says.
	noError(t, w.Daemon.Kill())
	m.cleanup()
	onWorker(t, w, `truncate -s 64M disk.img; mkfs.ext4 -q disk.img; mkdir new; mount -o loop disk.img new
		cp -a data/local-volumes/. new; umount new; mount -o loop disk.img data/local-volumes`)
	noError(t, w.Daemon.Start())
	m.wantRows("100 rows")
	m.write("1000 rows")
	onWorker(t, w, "sync -f data/local-volumes")

	// One boot lacks the disk.
	m.reboot("true")
	missing := m.wantWait(`The volume's disk /dev/loop\d+ \((\S+)\) is not mounted: mount it on (\S*local-volumes)`)
	onWorker(t, w, fmt.Sprintf("mount -o loop %s %s", missing[1], missing[2]))
	m.wantRows("1000 rows")
	if out, _ := p.try(t, "", "doctor"); strings.Contains(out, "pods last used") {
		t.Errorf("doctor still says\n%s", out)
	}
}

// TestVolumesMovedUnderAnEarlierRelease boots a machine of v0.5.0 whose volumes hide their originals. Since
// their move, an application has emptied one of them.
//
//gate:release data
func TestVolumesMovedUnderAnEarlierRelease(t *testing.T) {
	testenv.Long(t)
	testenv.Program(t, "restic")
	c := loneMachine(t)
	fixtures, err := filepath.Abs("../../../cluster/backup/testdata/32fe96f0")
	noError(t, err)
	unpack := exec.Command("sh", "-ec", `mount --bind "$0" /mnt
		for dir in /run /var/lib /var/log; do mount -t tmpfs tmpfs $dir; done
		for archive in *.tar.gz; do tar -xzf $archive -C /mnt; done
		cd /mnt; cp -a node/local-volumes disk; mount --bind disk node/local-volumes; rm disk/pvc-*/file`, c.dir)
	unpack.Dir, unpack.Stderr = fixtures, t.Output()
	noError(t, c.desk.Run(unpack))
	for _, args := range [][]string{
		{"--mode", "server", "--data-dir", "/mnt/one", "--addr", "10.99.0.1:19876"},
		{"--mode", "agent", "--data-dir", "/mnt/node", "--node-name", "node", "--cgroup-root", "/" + c.name + "/node", keepImages},
	} {
		d := &daemons.Daemon{Path: filepath.Join(binDir, "shepherd"), Machine: c.desk, Log: filepath.Join(c.dir, args[1]+".log")}
		noError(t, d.Start(args...))
		t.Cleanup(func() {
			noError(t, d.Kill())
			if t.Failed() {
				t.Logf("the %s's log ends with\n%s", args[1], d.Tail(30))
			}
		})
	}

	p := &clientProgram{machine: c.desk, path: filepath.Join(binDir, "sheepctl"),
		kubeconfig: "/mnt/one/admin.kubeconfig", namespace: "shop", home: t.TempDir()}
	for _, pod := range []string{"db", "user"} {
		awaitOutput(t, p, "exec "+pod+" -- /idle dump", "a dump")
	}
	volume := p.run(t, "get", "pvc", "data", "-o", "jsonpath={.spec.volumeName}")
	awaitOutput(t, p, "get pv "+volume+" -o yaml", `(?s)volume-directory: .*/disk\].*volume-state: Created`)
	if out, _ := p.try(t, "", "doctor"); strings.Contains(out, "volume accept") {
		t.Errorf("doctor says\n%s", out)
	}
}
