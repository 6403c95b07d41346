package e2e

import (
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/shepherd-project/shepherd/scripts/daemons"
	"github.com/shepherd-project/shepherd/scripts/machines"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// lastReleaseDir returns a directory with the programs of the last release.
func lastReleaseDir(t testing.TB) string {
	const commit = "42360354"
	needLab(t)
	testenv.History(t, commit)
	build := exec.Command("../../earlier", "programs", commit, "v0.11.0")
	build.Stderr = t.Output()
	dir, err := build.Output()
	noError(t, err)
	return filepath.Join(strings.TrimSpace(string(dir)), "bin")
}

// TestMachineOfAnEarlierRelease starts a server and an agent on all that a release has stored, as after
// an upgrade with a reboot. cluster/backup/testdata/README.md describes the data.
//
//gate:release data
func TestMachineOfAnEarlierRelease(t *testing.T) {
	for commit, betweenBackups := range map[string]string{
		"32fe96f0": "2026-12-31T19:26:02Z",
		"d52e2aa6": "2027-01-01T18:41:52Z",
		"64c1f127": "2027-01-02T16:32:45Z",
		"9d53dcef": "2027-01-03T18:11:40Z",
		"61c4a640": "2027-01-04T20:42:36Z",
		"73b41a87": "2027-01-05T14:10:30Z",
		"42360354": "2027-01-09T14:11:30Z",
	} {
		t.Run(commit, func(t *testing.T) { startEarlierMachine(t, commit, betweenBackups) })
	}
}

func startEarlierMachine(t *testing.T, commit, betweenBackups string) {
	testenv.Long(t)
	testenv.Program(t, "restic")
	c := loneMachine(t)
	unpack := exec.Command("sh", "-ec", `mount --bind "$0" /mnt
		for dir in /run /var/lib /var/log; do mount -t tmpfs tmpfs $dir; done
		for archive in *.tar.gz; do tar -xzf $archive -C /mnt; done
		[ ! -e /mnt/volumes.img ] || mount -o loop /mnt/volumes.img /mnt/node/local-volumes
		install -m 600 passphrase /mnt`, c.dir)
	fixtures, err := filepath.Abs("../../../cluster/backup/testdata/" + commit)
	noError(t, err)
	unpack.Dir = fixtures
	unpack.Stderr = t.Output()
	noError(t, c.desk.Run(unpack))

	c.startEarlier(t, c.desk, "one", "--mode", "server", "--addr", "10.99.0.1:19876")
	c.startEarlierAgent(t, c.desk, "node")

	p := &clientProgram{machine: c.desk, path: filepath.Join(binDir, "sheepctl"),
		kubeconfig: "/mnt/one/admin.kubeconfig", namespace: "shop", home: t.TempDir()}
	for _, step := range [][2]string{
		{"exec db -- /idle dump", "a dump"},
		{"exec user -- /idle dump", "a dump"},
		{"notify list", "ntfy"},
		{"get clusterrolebindings", "shepherd:user:developer"},
		{"backup verify --passphrase-file /mnt/passphrase", "shop/wal: the backup of"},
	} {
		testenv.Eventually(t, "sheepctl "+step[0], func() error {
			if out, code := p.try(t, "", strings.Fields(step[0])...); code != 0 || !strings.Contains(out, step[1]) {
				return errors.New(out)
			}
			return nil
		})
	}

	// onFile runs a program on the file of a claim, where the volumes' disk is mounted.
	onFile := func(claim, program string, args ...string) string {
		volume := p.run(t, "get", "pvc", claim, "-o", "jsonpath={.spec.volumeName}")
		var out strings.Builder
		cmd := exec.Command(program, append(args, "/mnt/node/local-volumes/"+volume+"/file")...)
		cmd.Stdout, cmd.Stderr = &out, t.Output()
		noError(t, c.desk.Run(cmd))
		return strings.TrimSpace(out.String())
	}
	p.run(t, "backup", "restore-volume", "data", "--into", "old", "--at", betweenBackups)
	for claim, want := range map[string]string{"data": "second data", "reused": "second reused", "old": "first data"} {
		if got := onFile(claim, "cat"); got != want {
			t.Errorf("claim %s has %q, want %q", claim, got, want)
		}
	}
	if _, err := os.Stat(filepath.Join(fixtures, "volume-disk.tar.gz")); errors.Is(err, fs.ErrNotExist) {
		return // the release has no records and no marks
	}

	// The file was written after the pod's start, so only the volume's mark has made fsGroup apply to it.
	if mode := onFile("data", "stat", "-c", "%a"); mode != "664" {
		t.Errorf("the file has the mode %s, want 664", mode)
	}
	// The disk has the recorded directories, so none of them is a copy.
	stored, err := os.ReadFile(filepath.Join(fixtures, "volumes.json"))
	noError(t, err)
	for _, claim := range []string{"data", "sealed"} {
		volume := p.run(t, "get", "pvc", claim, "-o", "jsonpath={.spec.volumeName}")
		inode := awaitOutput(t, p, "get pv "+volume+" -o yaml", `(?s)(\d+)\s+born\s+([\d.]+).*volume-state: Created`)
		if !strings.Contains(string(stored), inode[1]+" born "+inode[2]) {
			t.Errorf("claim %s has another directory now: %s", claim, inode[0])
		}
	}
	if _, err := os.Stat(filepath.Join(fixtures, "other-directory.tar.gz")); errors.Is(err, fs.ErrNotExist) {
		return // the release moves no volumes
	}
	c.continueEarlierMoves(t, p)
}

// startEarlier starts a daemon on the unpacked directory of that name.
func (c *testCluster) startEarlier(t *testing.T, m *machines.Machine, name string, args ...string) {
	d := &daemons.Daemon{Path: filepath.Join(binDir, "shepherd"), Machine: m, Log: filepath.Join(c.dir, name+".log")}
	noError(t, d.Start(append(args, "--data-dir", "/mnt/"+name)...))
	t.Cleanup(func() {
		noError(t, d.Kill())
		if t.Failed() {
			t.Logf("the log of %s ends with\n%s", name, d.Tail(30))
		}
	})
}

func (c *testCluster) startEarlierAgent(t *testing.T, m *machines.Machine, name string) {
	c.startEarlier(t, m, name, "--mode", "agent", "--node-name", name, "--cgroup-root", "/"+c.name+"/"+name, keepImages)
}

// continueEarlierMoves starts the second node. Each moved claim must have its last write, also the one whose move
// was in flight.
func (c *testCluster) continueEarlierMoves(t *testing.T, p *clientProgram) {
	other, err := c.lab.Add("other", 2)
	noError(t, err)
	mount := exec.Command("sh", "-ec", `mount --bind "$0" /mnt
		for dir in /run /var/lib /var/log; do mount -t tmpfs tmpfs $dir; done
		mount -o loop /mnt/other.img /mnt/other/local-volumes`, c.dir)
	mount.Stderr = t.Output()
	noError(t, other.Run(mount))
	c.startEarlierAgent(t, other, "other")
	awaitOutput(t, p, "exec kept-0 -- /idle dump", "a dump")
	p.run(t, "delete", "poddisruptionbudget/waiting")
	p.run(t, "volume", "move", "v-waiting-0", "other") // it waits for the move, or repeats one that has timed out

	nodes := map[string]*machines.Machine{"node": c.desk, "other": other}
	for _, want := range []struct{ pod, node, word string }{
		{"kept-0", "other", "second"},
		{"erased-0", "other", "second"},
		{"returned-0", "node", "third"},
		{"waiting-0", "other", "first"},
	} {
		awaitOutput(t, p, "exec "+want.pod+" -- /idle dump", "a dump")
		claim := "v-" + want.pod
		volume := p.run(t, "get", "pvc", claim, "-o", "jsonpath={.spec.volumeName}")
		grep := exec.Command("grep", "-x", want.word+" "+claim, "/mnt/"+want.node+"/local-volumes/"+volume+"/file")
		if err := nodes[want.node].Run(grep); err != nil {
			t.Errorf("claim %s lacks its %s write on %s: %v", claim, want.word, want.node, err)
		}
	}
}
