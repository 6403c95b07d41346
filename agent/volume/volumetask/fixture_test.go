package volumetask

import (
	"bytes"
	"context"
	"crypto/md5"
	"crypto/rand"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	goruntime "runtime"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/agent/host/disks"
	"github.com/shepherd-project/shepherd/agent/host/disktest"
	"github.com/shepherd-project/shepherd/agent/runtime"
	"github.com/shepherd-project/shepherd/agent/runtime/cgroup"
	"github.com/shepherd-project/shepherd/agent/volume"
	"github.com/shepherd-project/shepherd/agent/volume/freezer"
	"github.com/shepherd-project/shepherd/api/volume/volumebackup"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

var must = disktest.Must

const password = "secret"

// TestMain also is the agent that tests kill, and their database.
func TestMain(m *testing.M) {
	if text := os.Getenv("VOLUMETASK_AGENT"); text != "" {
		var mc machine
		err := json.Unmarshal([]byte(text), &mc)
		if err == nil {
			err = mc.runAgent(context.Background())
		}
		panic(err)
	}
	if os.Getenv("VOLUMETASK_DATABASE") != "" {
		panic(runDatabase(os.Args[1], os.Args[2]))
	}
	testenv.Isolated(syscall.CLONE_NEWNS)
	os.Exit(m.Run())
}

// machine stands in for the runtime and the watches. Its containers are processes of the host in real cgroups.
type machine struct {
	LocalDir, Cgroup, Server string
	Running                  []*corev1.Pod
	// KillAt makes the agent kill itself at a step.
	KillAt string
	disks  disks.Owner // may be nil
}

func (m *machine) step(name string) {
	if m.KillAt == name {
		_ = syscall.Kill(os.Getpid(), syscall.SIGKILL)
		select {}
	}
}

func (m *machine) group(pod string) cgroup.Group {
	h, _ := cgroup.Detect() // newNode has checked it
	return h.Group(m.Cgroup + "/pods/pod-" + pod + "/main.0")
}

func (m *machine) Pods(context.Context) (list []runtime.PodStatus) {
	for _, pod := range m.Running {
		list = append(list, runtime.PodStatus{UID: string(pod.UID)})
	}
	return list
}

func (m *machine) ContainerGroups(uid string) ([]cgroup.Group, error) {
	return []cgroup.Group{m.group(uid)}, nil
}

func (m *machine) Exec(ctx context.Context, _, _ string, e runtime.ExecConfig) (int, error) {
	cmd := exec.CommandContext(ctx, e.Args[0], e.Args[1:]...)
	cmd.Stdout, cmd.Stderr = e.Stdout, e.Stderr
	err := cmd.Run()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		return exit.ExitCode(), nil
	}
	return 0, err
}

func (m *machine) Find(uid string) *corev1.Pod {
	for _, pod := range m.Running {
		if string(pod.UID) == uid {
			return pod
		}
	}
	return nil
}

func (m *machine) SetPaused(_ string, paused bool) {
	_, err := os.Stat(m.LocalDir + "/.staging-backup/objects/1")
	if paused && err == nil {
		m.step("copied ahead")
	}
}

// RoundTrip sends a request to the test's server.
func (m *machine) RoundTrip(req *http.Request) (*http.Response, error) {
	req = req.Clone(req.Context())
	req.URL.Scheme, req.URL.Host = "http", m.Server
	return http.DefaultTransport.RoundTrip(req)
}

// anyVolume knows a volume of each name.
type anyVolume struct{ *machine }

func (anyVolume) Any() bool { return true }

func (a anyVolume) Find(name string) *corev1.PersistentVolume {
	if _, err := os.Stat(a.LocalDir + "/.staging-fill-" + name + "/data"); err == nil {
		a.step("restored")
	}
	return &corev1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: corev1.PersistentVolumeSpec{
		Capacity:               corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("20Gi")},
		PersistentVolumeSource: corev1.PersistentVolumeSource{Local: &corev1.LocalVolumeSource{Path: name}},
	}}
}

func (m *machine) newRunner() (*Runner, error) {
	var unused struct {
		volume.Objects
		volume.Claims
		volume.Tokens
	}
	volumes, err := volume.New(volume.Config{DataDir: m.LocalDir + "-pods", RunDir: m.LocalDir + "-run", LocalDir: m.LocalDir, Objects: unused, Claims: unused, Tokens: unused})
	if err != nil {
		return nil, err
	}
	return New(Config{
		LocalDir: m.LocalDir, Transport: m, Relay: m, Known: anyVolume{m}, Volumes: volumes.Local(), Runtime: m, Pods: m, Disks: m.disks,
		Freezer: freezer.Freezer{CgroupRoot: m.Cgroup + "/pods"}, Logger: hclog.NewNullLogger(),
	}), nil
}

func (m *machine) runAgent(ctx context.Context) error {
	r, err := m.newRunner()
	if err == nil {
		r.Run(ctx)
	}
	return err
}

// node is a machine and its server, which has one task at a time, and serves restic from directories.
type node struct {
	machine
	t            testing.TB
	repositories string

	mu        sync.Mutex
	task      *volumebackup.Task
	done      chan volumebackup.Report
	intercept func(w http.ResponseWriter, r *http.Request) (handled bool)
}

// newNode puts the named restic, if any, first in PATH.
func newNode(t testing.TB, disk, restic string) *node {
	testenv.Root(t)
	testenv.Long(t)
	n := &node{t: t, repositories: t.TempDir(), done: make(chan volumebackup.Report, 1)}
	n.LocalDir, n.Cgroup = disk+"/local", "shepherd-test-"+strings.ToLower(rand.Text()[:8])
	bin := t.TempDir()
	must(t, os.Symlink(testenv.Program(t, restic), bin+"/restic"), os.Mkdir(n.LocalDir, 0o700))
	t.Setenv("PATH", bin+":"+os.Getenv("PATH"))
	h, err := cgroup.Detect()
	must(t, err)
	t.Cleanup(func() { must(t, h.Group(n.Cgroup).Kill(context.Background()), h.Group(n.Cgroup).Remove()) })
	server := httptest.NewServer(n)
	t.Cleanup(server.Close)
	n.Server = server.Listener.Addr().String()
	return n
}

func (n *node) dir(name string) string { return filepath.Join(n.LocalDir, name) }

// volume returns a volume whose claim has the same name. Its repository is empty, and as from the
// relay, its key costs no time to open.
func (n *node) volume(name string) volumebackup.Volume {
	must(n.t, os.CopyFS(filepath.Join(n.repositories, name), os.DirFS("testdata/repository")))
	return volumebackup.Volume{Name: name, Namespace: "shop", Claim: name, Repository: volumebackup.PathRelay + name + "/", Password: password}
}

func newPod(name string, annotations map[string]string, claims ...string) *corev1.Pod {
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: name, UID: types.UID(name), Annotations: annotations}}
	pod.Spec.Containers = []corev1.Container{{Name: "main"}}
	for _, claim := range claims {
		source := corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: claim}}
		pod.Spec.Volumes = append(pod.Spec.Volumes, corev1.Volume{Name: claim, VolumeSource: source})
		pod.Spec.Containers[0].VolumeMounts = append(pod.Spec.Containers[0].VolumeMounts, corev1.VolumeMount{Name: claim})
	}
	return pod
}

// start runs a command as the container of a pod.
func (n *node) start(pod *corev1.Pod, cmd *exec.Cmd) {
	metav1.SetMetaDataAnnotation(&pod.ObjectMeta, annotationPauseLimit, "10m") // for a busy machine
	g := n.group(pod.Name)
	cmd.Stderr, cmd.SysProcAttr = os.Stderr, &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	goruntime.LockOSThread() // the death signal follows the thread, which no other goroutine may end
	must(n.t, g.Create(cgroup.Resources{}), g.Complete(), cmd.Start())
	n.t.Cleanup(func() {
		defer goruntime.UnlockOSThread()
		must(n.t, g.Kill(context.Background()))
		_ = cmd.Wait() // killed
	})
	must(n.t, g.Join(cmd.Process.Pid))
	n.Running = append(n.Running, pod)
}

func (n *node) assign(kind volumebackup.Kind, volumes ...volumebackup.Volume) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.task = &volumebackup.Task{ID: rand.Text(), Kind: kind, Volumes: volumes}
}

func (n *node) setIntercept(f func(http.ResponseWriter, *http.Request) bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.intercept = f
}

// finish runs an agent until the assigned task is done, and checks that it leaves nothing behind.
func (n *node) finish() volumebackup.Report {
	n.t.Helper()
	ctx, stop := context.WithCancel(n.t.Context())
	ended := make(chan error, 1)
	go func() { ended <- n.runAgent(ctx) }()
	var report volumebackup.Report
	select {
	case report = <-n.done:
	case <-time.After(20 * time.Minute):
		n.t.Error("the task has not ended")
	}
	stop()
	must(n.t, <-ended)
	n.wantNothingLeft()
	return report
}

// agentProcess returns a command that runs an agent until it is killed.
func (n *node) agentProcess(killAt string) *exec.Cmd {
	m := n.machine
	m.KillAt = killAt
	text, err := json.Marshal(m)
	must(n.t, err)
	agent := exec.CommandContext(n.t.Context(), "/proc/self/exe")
	agent.Env, agent.Stderr = append(os.Environ(), "VOLUMETASK_AGENT="+string(text)), os.Stderr
	return agent
}

func (n *node) wantNothingLeft() {
	n.t.Helper()
	left, err := filepath.Glob(n.LocalDir + "/.*")
	must(n.t, err)
	h, err := cgroup.Detect()
	must(n.t, err)
	for _, name := range []string{"backup", "fill", "resume"} {
		if h.Group(n.Cgroup + "/pods-" + name).Exists() {
			left = append(left, "cgroup "+name)
		}
	}
	if len(left) > 0 {
		n.t.Errorf("left behind: %v", left)
	}
}

// backup returns the fill tasks' volumes for a backup that succeeds. Their names get the suffix.
func (n *node) backup(suffix string, volumes ...volumebackup.Volume) (volumebackup.Report, []volumebackup.Volume) {
	n.t.Helper()
	n.assign(volumebackup.KindBackup, volumes...)
	report := n.finish()
	return report, n.restorable(report, suffix, volumes...)
}

func (n *node) restorable(report volumebackup.Report, suffix string, volumes ...volumebackup.Volume) (list []volumebackup.Volume) {
	n.t.Helper()
	if report.Error != "" || report.RestoreError != "" || len(report.Snapshots) != len(volumes) {
		n.t.Fatalf("backup: %+v", report)
	}
	for i, v := range volumes {
		s := report.Snapshots[i]
		if s.Volume != v.Name || len(s.ID) != 64 {
			n.t.Fatalf("snapshot of %s: %+v", v.Name, s)
		}
		v.Name, v.Snapshot, v.Bytes = v.Name+suffix, s.ID, s.Bytes
		list = append(list, v)
	}
	return list
}

func (n *node) fill(volumes ...volumebackup.Volume) {
	n.t.Helper()
	n.assign(volumebackup.KindFill, volumes...)
	if report := n.finish(); report.Error != "" {
		n.t.Fatalf("fill: %s", report.Error)
	}
}

// wantFailure runs a task that must fail with all those words.
func (n *node) wantFailure(kind volumebackup.Kind, v volumebackup.Volume, words ...string) volumebackup.Report {
	n.t.Helper()
	n.assign(kind, v)
	report := n.finish()
	n.t.Log(report.Error)
	for _, want := range words {
		if !strings.Contains(report.Error, want) || len(report.Snapshots) > 0 {
			n.t.Errorf("report = %+v, want no snapshot and the error %q", report, want)
		}
	}
	return report
}

func (n *node) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		return // the agent was killed
	}
	r.Body = io.NopCloser(bytes.NewReader(body))
	n.mu.Lock()
	intercept := n.intercept
	n.mu.Unlock()
	if intercept != nil && intercept(w, r) {
		return
	}
	if name, ok := strings.CutPrefix(r.URL.Path, volumebackup.PathRelay); ok {
		err = n.serveRepository(w, r, name, body)
	} else {
		err = n.serveTasks(w, r, body)
	}
	if errors.Is(err, fs.ErrNotExist) {
		http.NotFound(w, r)
	} else if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
	}
}

func (n *node) serveTasks(w http.ResponseWriter, r *http.Request, body []byte) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if r.Method == http.MethodGet {
		var tasks []*volumebackup.Task
		if n.task != nil {
			tasks = append(tasks, n.task)
		}
		return json.NewEncoder(w).Encode(tasks)
	}
	var report volumebackup.Report
	err := json.Unmarshal(body, &report)
	if n.task == nil || report.Task != n.task.ID {
		w.WriteHeader(http.StatusGone)
	} else if report.Done {
		n.task = nil
		n.done <- report
	}
	return err
}

// serveRepository speaks version 2 of restic's REST protocol.
func (n *node) serveRepository(w http.ResponseWriter, r *http.Request, name string, body []byte) error {
	path := filepath.Join(n.repositories, name)
	switch {
	case strings.HasSuffix(name, "/"):
		entries, _ := os.ReadDir(path) // a missing directory is empty
		list := []map[string]any{}
		for _, e := range entries {
			info, err := e.Info()
			if err == nil && !strings.Contains(name, "/locks/") { // as the relay, which has no locks
				list = append(list, map[string]any{"name": e.Name(), "size": info.Size()})
			}
		}
		w.Header().Set("Content-Type", "application/vnd.x.restic.rest.v2")
		return json.NewEncoder(w).Encode(list)
	case r.Method == http.MethodPost:
		sum := md5.Sum(body)
		if r.Header.Get("Content-MD5") != base64.StdEncoding.EncodeToString(sum[:]) || r.ContentLength != int64(len(body)) {
			return fmt.Errorf("wrong headers: %v", r.Header)
		}
		return errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, body, 0o600))
	case r.Method == http.MethodDelete:
		return os.Remove(path)
	}
	file, err := os.Open(path)
	if err != nil {
		return err
	}
	defer file.Close()
	http.ServeContent(w, r, "", time.Time{}, file)
	return nil
}
