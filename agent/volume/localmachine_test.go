package volume

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/agent/volume/volumedir"
	"github.com/shepherd-project/shepherd/api/base/datadir"
	"github.com/shepherd-project/shepherd/api/volume/handover"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// The paths that an operator may move, below a machine's root.
const (
	dataPath   = "data"
	localPath  = "data/local-volumes"
	volumePath = "data/local-volumes/pvc-1"
)

// machine is a localFixture with a data directory, disks and reboots. Only the cluster's record outlasts them all.
type machine struct {
	*localFixture
	objects *objects
	root    string
	rows    string // the last writes
}

func newMachine(t *testing.T) *machine {
	testenv.Root(t)
	m := &machine{localFixture: &localFixture{t: t, pod: podWith(claimVolume("data"))}, objects: &objects{}, root: t.TempDir()}
	m.volume = m.objects.bound("data", "pvc-1", corev1.PersistentVolumeSource{Local: &corev1.LocalVolumeSource{Path: "pvc-1"}})
	m.volume.Annotations = map[string]string{handover.AnnotationVolumeState: string(handover.VolumeNew)}
	m.dir = filepath.Join(m.root, volumePath)
	t.Cleanup(func() {
		m.stopAgent()
		allSucceed(t, unmountBelow(m.root))
	})
	return m
}

// sh runs a script in the machine's root.
func (m *machine) sh(script string, args ...string) string {
	m.t.Helper()
	cmd := exec.Command("sh", append([]string{"-ec", script, "sh"}, args...)...)
	cmd.Dir = m.root
	out, err := cmd.CombinedOutput()
	if err != nil {
		m.t.Fatalf("%s %v: %v\n%s", script, args, err, out)
	}
	return strings.TrimSpace(string(out))
}

// makeDisk makes an image with ext4.
func (m *machine) makeDisk(image string, options ...string) {
	m.t.Helper()
	testenv.Long(m.t)
	testenv.Program(m.t, "mkfs.ext4")
	m.sh(`truncate -s 8M "$1"; mkfs.ext4 -q -I 256 $2 "$1"`, image, strings.Join(options, " "))
}

func (m *machine) mount(image, path string) {
	m.t.Helper()
	m.sh(`mkdir -p "$2"; mount -o loop "$1" "$2"`, image, path)
}

func (m *machine) unmount(path string) {
	m.t.Helper()
	m.sh(`umount "$1"`, path)
}

func (m *machine) config() Config {
	return Config{
		DataDir: filepath.Join(m.root, dataPath, "volumes"), RunDir: filepath.Join(m.root, "run", "volumes"),
		LocalDir: filepath.Join(m.root, localPath), Objects: m.objects, Claims: m.objects, Tokens: m.objects,
	}
}

func (m *machine) startAgent() {
	m.t.Helper()
	m.stopAgent()
	cfg := m.config()
	cfg.States = m.localFixture
	var err error
	cfg.Held, err = datadir.Hold(filepath.Join(m.root, dataPath))
	allSucceed(m.t, err)
	m.Manager, err = New(cfg)
	allSucceed(m.t, err)
}

// stopAgent leaves the pod running.
func (m *machine) stopAgent() {
	if m.Manager != nil {
		allSucceed(m.t, m.cfg.Held.Close())
		m.Manager = nil
	}
}

// cleanup is `shepherd cleanup`, which reaches no server.
func (m *machine) cleanup() {
	m.t.Helper()
	m.stopAgent()
	offline, err := New(m.config())
	allSucceed(m.t, err)
	allSucceed(m.t, offline.Cleanup(m.t.Context()))
}

// cutPower ends the agent and the pod without a word, and empties the run directory.
func (m *machine) cutPower() {
	m.stopAgent()
	run := filepath.Join(m.root, "run")
	allSucceed(m.t, unmountBelow(run))
	allSucceed(m.t, os.RemoveAll(run))
}

// addRow writes through the pod's mount, in a subdirectory as a database does. The volume's own time stays.
func (m *machine) addRow() {
	m.t.Helper()
	m.rows += "row\n"
	m.sh(`cd run/volumes/uid-1/v; mkdir -p db; printf %s "$1" >db/table`, m.rows)
}

// wantRows starts the pod, requires its last writes, and lets it write again.
func (m *machine) wantRows() {
	m.t.Helper()
	m.start(nil)
	if m.rows != "" {
		if got := read(m.t, m.mounted(), "db/table"); got != m.rows {
			m.t.Fatalf("the pod reads %q, want %q", got, m.rows)
		}
	}
	m.wantState(handover.VolumeCreated)
	m.addRow()
}

// wantWait requires that no pod starts and no backup is made, and that the cluster is told why.
func (m *machine) wantWait(state handover.VolumeState, parts ...string) {
	m.t.Helper()
	m.wantState(state)
	err := m.Setup(m.t.Context(), m.pod, Info{})
	if err == nil || isMount(m.mounted()) {
		m.t.Fatalf("the pod starts: %v", err)
	}
	if _, err := m.local.Find(m.volume); err == nil {
		m.t.Fatal("the directory would be backed up")
	}
	problem := m.volume.Annotations[handover.AnnotationVolumeProblem]
	for _, part := range parts {
		if !strings.Contains(problem, part) || !strings.Contains(err.Error(), part) {
			m.t.Fatalf("want %q in the problem %q and the error %q", part, problem, err)
		}
	}
}

// forgetRecords makes the volume one of an earlier release.
func (m *machine) forgetRecords() {
	m.t.Helper()
	delete(m.volume.Annotations, handover.AnnotationVolumeDirectory)
	allSucceed(m.t, unix.Removexattr(m.dir, volumedir.Attribute), os.Remove(filepath.Join(m.root, dataPath, localDirFile)))
}
