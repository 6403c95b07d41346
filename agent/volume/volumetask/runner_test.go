package volumetask

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/agent/host/disks"
	"github.com/shepherd-project/shepherd/agent/host/diskspace"
	"github.com/shepherd-project/shepherd/agent/host/disktest"
	"github.com/shepherd-project/shepherd/agent/host/tree"
	"github.com/shepherd-project/shepherd/agent/volume/staging"
	"github.com/shepherd-project/shepherd/api/volume/volumebackup"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

const backup, fill = volumebackup.KindBackup, volumebackup.KindFill

func isRequest(r *http.Request, method, kind string) bool {
	return r.Method == method && strings.HasPrefix(r.URL.Path, volumebackup.PathRelay+"data/"+kind+"/")
}

// smallNode has one volume with one file, and no pod.
func smallNode(t *testing.T, restic string) (*node, volumebackup.Volume) {
	n := newNode(t, disktest.Mount(t, "tmpfs", 64<<20), restic)
	must(t, os.Mkdir(n.dir("data"), 0o700), os.WriteFile(n.dir("data/file"), disktest.Random(4<<20), 0o600))
	return n, n.volume("data")
}

func TestUnusedClaimComesBackWhole(t *testing.T) {
	for _, restic := range []string{"restic", "restic-recent"} {
		t.Run(restic, func(t *testing.T) {
			n := newNode(t, disktest.Mount(t, "ext4", 200<<20), restic)
			disktest.Populate(t, n.dir("data"))
			must(t, os.Mkdir(n.dir("empty"), 0o711))
			var failed sync.Map
			n.setIntercept(func(w http.ResponseWriter, r *http.Request) bool { // each kind of request fails once
				_, again := failed.LoadOrStore(r.Method+filepath.Dir(r.URL.Path), true)
				fails := !again && (isRequest(r, "POST", "data") || isRequest(r, "POST", "snapshots") || isRequest(r, "GET", "data"))
				if fails {
					w.WriteHeader(http.StatusServiceUnavailable)
				}
				return fails
			})
			report, copies := n.backup("-new", n.volume("data"), n.volume("empty"))
			if report.Pause != 0 || !strings.HasPrefix(report.Restic, "0.") || report.Snapshots[0].Bytes < 43<<20 {
				t.Errorf("report = %+v, want no pause, restic's version, and the size", report)
			}
			must(t, os.Mkdir(n.dir("data-new"), 0o700)) // an empty directory is not the restored data
			n.fill(copies...)
			disktest.Compare(t, disktest.Describe(t, n.dir("data-new")), disktest.Describe(t, n.dir("data")))
			disktest.Compare(t, disktest.Describe(t, n.dir("empty-new")), disktest.Describe(t, n.dir("empty")))
			if got := disktest.Allocated(t, n.dir("data-new/sparse")); got > 10<<20 {
				t.Errorf("the sparse file takes %d bytes", got)
			}

			// A repeated task keeps what a pod has written since.
			must(t, os.WriteFile(n.dir("data-new/later"), nil, 0o600))
			want := disktest.Describe(t, n.dir("data-new"))
			n.fill(copies[0])
			disktest.Compare(t, disktest.Describe(t, n.dir("data-new")), want)
		})
	}
}

func TestDumpCommand(t *testing.T) {
	n, v := smallNode(t, "restic")
	must(t, os.Mkdir(n.dir("uploads"), 0o700), os.WriteFile(n.dir("uploads/photo"), []byte("photo"), 0o600))
	pod := newPod("db", map[string]string{annotationCommand: "echo rows; echo note >&2", annotationCommandVolume: "data"}, "data", "uploads")
	n.start(pod, exec.Command("sleep", "600"))
	report, copies := n.backup("-new", v, n.volume("uploads"))
	n.fill(copies...)
	files := disktest.Describe(t, n.dir("data-new"))
	text, err := os.ReadFile(n.dir("data-new/dump"))
	if string(text) != "rows\n" || len(files) != 2 || !report.Snapshots[0].Dump || report.Snapshots[1].Dump {
		t.Errorf("dump = %q, %v; files %v; report %+v", text, err, files, report)
	}
	disktest.Compare(t, disktest.Describe(t, n.dir("uploads-new")), disktest.Describe(t, n.dir("uploads")))

	for command, want := range map[string]string{
		"echo half; echo broken >&2; exit 3": `pod shop/db, in container main: exit code 3: "broken"`,
		"(echo refused >&2; exit 2) | gzip":  `exit code 2: "refused"`,
		`sh -c 'echo hidden >&2 | gzip'`:     `a gzip file without content: "hidden"`,
		`["true"]`:                           "it printed nothing",
		`["yes"]`:                            "not enough free disk space",
	} {
		pod.Annotations[annotationCommand] = command
		n.wantFailure(backup, v, want)
	}
}

// keptFile is a disk's owner whose kept data is one file.
type keptFile struct {
	disks.Unowned
	path string
}

func (k keptFile) Ask(_ context.Context, dir string, r diskspace.Request) error {
	space, err := disks.Measure(dir)
	if err != nil {
		return err
	}
	disk := diskspace.Disk{Space: space}
	if info, err := os.Stat(k.path); err == nil {
		disk.Kept = []diskspace.Kept{{Kind: diskspace.Volume, Name: k.path, Size: tree.Usage{Bytes: info.Size()}}}
	}
	switch plan := diskspace.Decide(disk, &r); {
	case plan.Refusal != nil:
		return plan.Refusal
	case len(plan.Erase) > 0:
		return os.Remove(k.path)
	}
	return nil
}

func TestKeptDataGoesOnlyForADumpThatFits(t *testing.T) {
	n, v := smallNode(t, "restic")
	kept := filepath.Dir(n.LocalDir) + "/kept"
	n.disks = keptFile{path: kept}
	pod := newPod("db", map[string]string{annotationCommand: `["yes"]`}, "data")
	n.start(pod, exec.Command("sleep", "600"))
	for _, size := range []int{50 << 20, 30 << 20} { // the first leaves no space to begin with
		must(t, os.WriteFile(kept, make([]byte, size), 0o600))
		n.wantFailure(backup, v, "not enough free disk space", "unused images have only")
		if _, err := os.Stat(kept); err != nil {
			t.Fatalf("an endless dump has cost the kept data: %v", err)
		}
	}
	pod.Annotations[annotationCommand] = "head -c 30M /dev/zero"
	if report, _ := n.backup("-new", v); report.Snapshots[0].Bytes != 30<<20 {
		t.Errorf("report = %+v, want a dump of 30 MiB", report)
	}
}

func TestFailuresSayWhatToDo(t *testing.T) {
	n, v := smallNode(t, "restic-recent")
	_, copies := n.backup("-new", v)
	n.wantFailure(backup, n.volume("lost"), "claim shop/lost has no directory on this node")

	wrong := copies[0]
	wrong.Password = "wrong"
	n.wantFailure(fill, wrong, "wrong password")

	n.setIntercept(func(w http.ResponseWriter, r *http.Request) bool {
		if !isRequest(r, "POST", "data") {
			return false
		}
		w.WriteHeader(http.StatusInsufficientStorage)
		return json.NewEncoder(w).Encode(wire.Error{Message: "the bucket is full"}) == nil
	})
	must(t, os.WriteFile(n.dir("data/new"), []byte("new"), 0o600))
	n.wantFailure(backup, v, "upload claim shop/data: the bucket is full")

	bin := t.TempDir()
	t.Setenv("PATH", bin)
	missing := n.wantFailure(backup, v, "restic is not in the agent's PATH: install restic 0.14 or later")
	must(t, os.WriteFile(bin+"/restic", []byte("#!/bin/sh\necho restic 0.12.1 compiled with go1.18\n"), 0o755))
	old := n.wantFailure(fill, copies[0], "is version 0.12.1: install restic 0.14 or later")
	if !missing.NoRestic || !old.NoRestic || old.Restic != "0.12.1" {
		t.Errorf("reports = %+v and %+v, want NoRestic and the version", missing, old)
	}
	if _, err := os.Lstat(n.dir("data-new")); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the volume after failed fills: %v, want none", err)
	}
}

func TestDamagedBackupFillsNothing(t *testing.T) {
	n, v := smallNode(t, "restic")
	_, copies := n.backup("-new", v)
	packs, err := filepath.Glob(n.repositories + "/data/data/*")
	must(t, err)
	for _, pack := range packs {
		if disktest.Allocated(t, pack) > 1<<20 {
			must(t, disktest.WriteAt(pack, []byte("damage"), 1000))
		}
	}
	n.wantFailure(fill, copies[0], "restic restore")
	if _, err := os.Lstat(n.dir("data-new")); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the volume: %v, want none", err)
	}
}

func TestFullDisk(t *testing.T) {
	n, v := smallNode(t, "restic")
	_, copies := n.backup("-new", v)
	r, err := n.newRunner()
	must(t, err)
	// leave lets a pod's file grow until the disk can spare only so much.
	leave := func(bytes int64) error {
		spare, err := r.disk.spare()
		return errors.Join(err, os.WriteFile(n.dir("ballast"), make([]byte, spare.Bytes-bytes), 0o600))
	}
	must(t, leave(2<<20))
	n.backup("-new", v)
	const refusal = "not enough free disk space: the disk has 8.4 MiB free, which is 2.0 MiB too little"
	restoreFUSE := hideFUSE(t)
	n.wantFailure(backup, v, refusal, "FUSE is unavailable",
		"Free space on the disk of "+n.LocalDir)
	n.wantFailure(fill, copies[0], refusal, "FUSE is unavailable")
	restoreFUSE()
	n.wantFailure(fill, copies[0], refusal, "or restore to another node")

	must(t, os.Remove(n.dir("ballast")), os.WriteFile(n.dir("data/new"), []byte("new"), 0o600))
	grow := sync.OnceValue(func() error { return leave(-1 << 20) })
	n.setIntercept(func(_ http.ResponseWriter, r *http.Request) bool {
		if !isRequest(r, "POST", "data") {
			return false
		}
		if err := grow(); err != nil {
			t.Error(err)
		}
		<-r.Context().Done()
		return true
	})
	n.wantFailure(backup, v, "the disk became nearly full, and pods come first")
}

func TestTaskGivesUpANearlyFullDisk(t *testing.T) {
	d := newDiskGuard(disktest.Mount(t, "tmpfs", 16<<20), nil)
	err := d.guard(t.Context(), func(ctx context.Context) error {
		must(t, os.WriteFile(d.dir+"/ballast", make([]byte, 15<<20), 0o600))
		<-ctx.Done()
		if d.users.Load() != 1 {
			t.Error("the task does not count as staging while it has its files")
		}
		return ctx.Err()
	})
	if !errors.Is(err, errDiskFilled) || d.users.Load() != 0 {
		t.Errorf("got %v with %d users, want %v and none", err, d.users.Load(), errDiskFilled)
	}
}

func TestEndedTaskStops(t *testing.T) {
	n, v := smallNode(t, "restic")
	stopped := make(chan struct{}, 10)
	n.setIntercept(func(_ http.ResponseWriter, r *http.Request) bool {
		if !isRequest(r, "POST", "data") {
			return false
		}
		n.mu.Lock()
		n.task = nil
		n.mu.Unlock()
		<-r.Context().Done()
		stopped <- struct{}{}
		return true
	})
	n.assign(backup, v)
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- n.runAgent(ctx) }()
	<-stopped
	testenv.Until(t, "the staged files are gone", func() bool {
		_, err := os.Stat(staging.Backup(n.LocalDir))
		return errors.Is(err, fs.ErrNotExist)
	})
	stop()
	must(t, <-ended)
	n.wantNothingLeft()
}

// killAgent runs an agent until it is killed: by itself at a step, or here at a request.
func (n *node) killAgent(step string, at func(*http.Request) bool) {
	n.t.Helper()
	agent := n.agentProcess(step)
	n.mu.Lock()
	err := agent.Start()
	n.intercept = func(_ http.ResponseWriter, r *http.Request) bool {
		if at == nil || !at(r) {
			return false
		}
		_ = agent.Process.Kill() // another request may have done it
		<-r.Context().Done()
		return true
	}
	n.mu.Unlock()
	must(n.t, err)
	if err := agent.Wait(); fmt.Sprint(err) != "signal: killed" {
		n.t.Fatalf("the agent at step %q: %v", step, err)
	}
	n.setIntercept(nil)
}

// The freezer's tests kill an agent during the pause.
func TestKillAtEachStep(t *testing.T) {
	n := newNode(t, disktest.Mount(t, "ext4", 200<<20), "restic")
	volumes := []volumebackup.Volume{n.volume("data"), n.volume("log")}
	must(t, os.Mkdir(n.dir("data"), 0o700), os.WriteFile(n.dir("data/heap"), disktest.Random(4<<20), 0o600))
	n.startDatabase()
	request := func(method, kind string) func(*http.Request) bool {
		return func(r *http.Request) bool { return isRequest(r, method, kind) }
	}
	result := func(r *http.Request) bool {
		var report volumebackup.Report
		return r.URL.Path == volumebackup.PathTasks && json.NewDecoder(r.Body).Decode(&report) == nil && report.Done
	}
	n.assign(backup, volumes...)
	n.killAgent("copied ahead", nil)
	n.killAgent("upload", request("POST", "data"))
	n.killAgent("snapshot", request("POST", "snapshots"))
	n.killAgent("result", result)
	copies := n.restorable(n.finish(), "-new", volumes...)

	n.assign(fill, copies[0])
	for step, at := range map[string]func(*http.Request) bool{"download": request("GET", "data"), "restored": nil} {
		n.killAgent(step, at)
		if _, err := os.Lstat(n.dir("data-new")); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("the volume after a kill at step %q: %v, want none", step, err)
		}
	}
	n.killAgent("result", result)
	if report := n.finish(); report.Error != "" {
		t.Fatal(report.Error)
	}
	n.fill(copies[1])
	checkDatabase(t, n.dir("data-new"), n.dir("log-new"))
}

func TestWriters(t *testing.T) {
	elsewhere, readOnlyClaim, readOnlyMount, initOnly := newPod("elsewhere", nil, "data"), newPod("claim", nil, "data"), newPod("mount", nil, "data"), newPod("init", nil, "data")
	elsewhere.Namespace = "other"
	readOnlyClaim.Spec.Volumes[0].PersistentVolumeClaim.ReadOnly = true
	readOnlyMount.Spec.Containers[0].VolumeMounts[0].ReadOnly = true
	initOnly.Spec.InitContainers, initOnly.Spec.Containers = initOnly.Spec.Containers, nil
	pods := []*corev1.Pod{newPod("both", nil, "other", "data"), newPod("other", nil, "other"), elsewhere, readOnlyClaim, readOnlyMount, initOnly}
	var got []string
	for _, pod := range writers(pods, []volumebackup.Volume{{Namespace: "shop", Claim: "data"}}) {
		got = append(got, pod.Name)
	}
	if fmt.Sprint(got) != "[both init]" {
		t.Errorf("writers = %v, want both and init", got)
	}
}

func TestAnnotations(t *testing.T) {
	for limits, want := range map[string]string{
		"": "10s", "1m": "1m0s", "1m,": "10s", "1m,2s": "2s",
		"30":  `pod shop/db has the annotation shepherd.io/backup-pause-limit: "30". Set a duration from 100ms to 10m, such as 30s`,
		"-1s": `pod shop/db has the annotation shepherd.io/backup-pause-limit: "-1s". Set a duration from 100ms to 10m, such as 30s`,
		"1h":  `pod shop/db has the annotation shepherd.io/backup-pause-limit: "1h". Set a duration from 100ms to 10m, such as 30s`,
	} {
		var pods []*corev1.Pod
		for limit := range strings.SplitSeq(limits, ",") {
			pods = append(pods, newPod("db", map[string]string{annotationPauseLimit: limit}))
		}
		limit, err := pauseLimit(pods)
		got := limit.String()
		if err != nil {
			got = err.Error()
		}
		if got != want {
			t.Errorf("limit of %q = %s, want %s", limits, got, want)
		}
	}
	const ambiguous = "pod shop/db does not say which volume its dump command stands for. Set its annotation shepherd.io/backup-command-volume to one of: "
	for _, c := range []struct{ command, volume, claims, want string }{
		{"", "", "data", "none"},
		{"dump", "", "other", "none"},
		{"dump | gzip", "", "data", `["sh" "-c" "dump | gzip"]`},
		{"[ -f x ] && cat x", "", "data", `["sh" "-c" "[ -f x ] && cat x"]`},
		{` ["dump", "a b"]`, "data", "other data", `["dump" "a b"]`},
		{"dump", "other", "other data", "none"},
		{"dump", "", "other data", ambiguous + "other, data"},
		{"dump", "typo", "data", ambiguous + "data"},
		{"[dump]", "", "data", `pod shop/db has an invalid annotation shepherd.io/backup-command. Set a JSON array such as ["pg_dumpall"], or a line for sh`},
	} {
		pod := newPod("db", map[string]string{annotationCommand: c.command, annotationCommandVolume: c.volume}, strings.Fields(c.claims)...)
		d, err := dumpOf([]*corev1.Pod{pod}, volumebackup.Volume{Namespace: "shop", Claim: "data"})
		got := "none"
		if err != nil {
			got = err.Error()
		} else if d != nil {
			got = fmt.Sprintf("%q", d.args)
		}
		if got != c.want {
			t.Errorf("%+v: %s", c, got)
		}
	}
}
