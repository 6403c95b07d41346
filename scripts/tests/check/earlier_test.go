package check

import (
	"bufio"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// sampleMakefile counts its builds, and writes its program in two steps. Between them it runs $FAULT.
const sampleMakefile = `build:
	@printf x >>"$$XDG_CACHE_HOME/builds"; mkdir $(BIN); cat source >$(BIN)/shepherd; echo compiling
	@eval "$$FAULT"
	@echo ' $(VERSION)' >>$(BIN)/shepherd
`

// history is a repository with scripts/earlier and two commits, and a cache directory. The first commit is for Go 1.26.
type history struct{ dir, cache string }

func newHistory(t *testing.T) history {
	t.Helper()
	testenv.Program(t, "git")
	h := history{dir: t.TempDir(), cache: filepath.Join(t.TempDir(), "my cache")}
	create := exec.Command("sh", "-ec", `cp --parents scripts/earlier scripts/*install scripts/tools/tiers/goenv cmd/systemd/*.service "$0"
		cd "$0"; printf %s "$1" >Makefile; git init -q
		for commit in first:1.26.0 second:1.27.0; do
			text=${commit%:*}; printf 'module sample\n\ngo %s\n' ${commit#*:} >go.mod
			printf $text >source; git add .; git -c user.name=test -c user.email=test@example.com commit -qm $text
		done`, h.dir, sampleMakefile)
	create.Dir = "../../.."
	create.Env = h.environment("")
	if out, err := create.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	return h
}

// environment keeps the caller's settings of git, such as the repository of a hook, from the commands.
func (h history) environment(fault string) []string {
	return []string{"PATH=" + os.Getenv("PATH"), "XDG_CACHE_HOME=" + h.cache, "GIT_CONFIG_NOSYSTEM=1", "FAULT=" + fault}
}

func (h history) earlier(fault string, args ...string) *exec.Cmd {
	cmd := exec.Command(filepath.Join(h.dir, "scripts/earlier"), args...)
	cmd.Env = h.environment(fault)
	return cmd
}

// wantProgram expects a complete build. It may be called from any goroutine.
func (h history) wantProgram(t *testing.T, commit, version, source string) {
	t.Helper()
	cmd := h.earlier("", "programs", commit, version)
	cmd.Stderr = t.Output()
	dir, err := cmd.Output()
	if err != nil {
		t.Errorf("%s: %v", cmd, err)
		return
	}
	got, err := os.ReadFile(filepath.Join(strings.TrimSpace(string(dir)), "bin/shepherd"))
	if want := fmt.Sprintln(source, version); err != nil || string(got) != want {
		t.Errorf("the program of %s is %q, %v; want %q", commit, got, err, want)
	}
}

func (h history) wantBuilds(t *testing.T, want int) {
	t.Helper()
	if builds, err := os.ReadFile(filepath.Join(h.cache, "builds")); err != nil || len(builds) != want {
		t.Errorf("there were %d builds, %v; want %d", len(builds), err, want)
	}
}

func TestEarlierBuildsEachCommitOnce(t *testing.T) {
	h := newHistory(t)
	var runs sync.WaitGroup
	for range 4 {
		runs.Go(func() { h.wantProgram(t, "HEAD^", "v1.0.0", "first") })
	}
	runs.Wait()
	h.wantProgram(t, "HEAD~1", "v1.0.0", "first")
	h.wantBuilds(t, 1)
	h.wantProgram(t, "HEAD^", "v1.0.1", "first")
	h.wantProgram(t, "HEAD", "v1.0.0", "second")
	h.wantBuilds(t, 3)
}

func TestEarlierBuildsWithTheGoOfThoseReleases(t *testing.T) {
	h := newHistory(t)
	for commit, want := range map[string]string{"HEAD^": "go1.26.8", "HEAD": "local"} {
		cmd := h.earlier(`test "$GOTOOLCHAIN" = `+want, "programs", commit)
		cmd.Env = append(cmd.Env, "GOTOOLCHAIN=local")
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Errorf("%s is not built with the toolchain %s: %v: %s", commit, want, err, out)
		}
	}
}

func TestEarlierKeepsNoFailedBuild(t *testing.T) {
	h := newHistory(t)
	out, err := h.earlier("echo the cause; false", "programs", "HEAD", "v1.0.0").CombinedOutput()
	if err == nil || !strings.Contains(string(out), "the cause") || !strings.Contains(string(out), "cannot build the programs of HEAD") {
		t.Errorf("a build that fails: %v\n%s", err, out)
	}
	h.wantProgram(t, "HEAD", "v1.0.0", "second")
	h.wantBuilds(t, 2)
}

func TestEarlierKeepsNoKilledBuild(t *testing.T) {
	h := newHistory(t)
	cmd := h.earlier("sleep 3600", "programs", "HEAD", "v1.0.0")
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	progress, err := cmd.StderrPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	lines := bufio.NewScanner(progress)
	for lines.Scan() && !strings.HasSuffix(lines.Text(), ": compiling") {
		t.Log(lines.Text())
	}
	if err := lines.Err(); err != nil {
		t.Error(err)
	}
	if err := syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	if err := cmd.Wait(); err == nil || cmd.ProcessState.Exited() {
		t.Fatalf("the build has ended before it reported its progress: %v", err)
	}
	h.wantProgram(t, "HEAD", "v1.0.0", "second")
	h.wantBuilds(t, 2)
}

func TestEarlierRefusesBadArguments(t *testing.T) {
	h := newHistory(t)
	for args, want := range map[string]string{
		"":                  "usage:",
		"programs":          "usage:",
		"pictures HEAD":     "usage:",
		"programs HEAD 1 2": "usage:",
		"programs HEAD~2":   "git has no commit HEAD~2",
	} {
		out, err := h.earlier("", strings.Fields(args)...).CombinedOutput()
		if err == nil || !strings.Contains(string(out), want) {
			t.Errorf("earlier %s: %v, want %q in: %s", args, err, want, out)
		}
	}
}
