// Package e2e drives whole clusters from outside: real servers and agents on
// machines made out of namespaces, real pods, and two clients, the project's
// own and Debian's kubectl. It holds tests only, and needs root.
package e2e

import (
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/shepherd-project/shepherd/scripts/internal/cloud"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// prefix begins the names of this package's cgroups and directories; the
// process ID that follows tells a later run which of them are nobody's.
const prefix = "shepherd-e2e-"

// webRef is the image of the pods: scripts/internal/webapp and nothing else.
const webRef = "e2e/web:1"

// toolsRef is the image of testdata/tools.
const toolsRef = "e2e/tools:1"

var (
	workDir string   // everything that is made on disk
	binDir  string   // the three programs
	images  []string // archives with webRef and toolsRef
)

func TestMain(m *testing.M) {
	flag.Parse()
	if os.Geteuid() != 0 || testing.Short() {
		os.Exit(m.Run()) // needLab skips each test
	}
	interrupted := make(chan os.Signal, 1)
	signal.Notify(interrupted, os.Interrupt, syscall.SIGTERM)
	go func() {
		<-interrupted
		os.Exit(errorCode(errors.New("interrupted"), cleanUp()))
	}()
	if err := setUp(); err != nil {
		os.Exit(errorCode(err, cleanUp()))
	}
	code := m.Run()
	if err := cleanUp(); err != nil {
		// The gates know these words, and then count no test of this run as passed.
		code = errorCode(fmt.Errorf("the check after all tests has failed: %w", err))
	}
	os.Exit(code)
}

func errorCode(errs ...error) int {
	fmt.Fprintln(os.Stderr, "e2e:", errors.Join(errs...))
	return 1
}

// needLab skips a test if TestMain has built no programs for it.
func needLab(t testing.TB) {
	t.Helper()
	testenv.Root(t)
	testenv.Long(t)
}

func setUp() error {
	if err := sweep(); err != nil {
		return err
	}
	var err error
	if workDir, err = os.MkdirTemp("", fmt.Sprintf("%s%d-", prefix, os.Getpid())); err != nil {
		return err
	}
	binDir = filepath.Join(workDir, "bin")
	if err := os.Mkdir(binDir, 0o755); err != nil {
		return err
	}
	for _, build := range []*exec.Cmd{
		exec.Command("scripts/programs", binDir),
		exec.Command("go", "build", "-o", binDir+"/", "./scripts/internal/webapp", "./scripts/tools/mkimage", "./scripts/tests/e2e/testdata/tools"),
	} {
		build.Dir, build.Env = "../../..", append(os.Environ(), "CGO_ENABLED=0")
		if out, err := build.CombinedOutput(); err != nil {
			return fmt.Errorf("%s: %w\n%s", build, err, out)
		}
	}
	for ref, program := range map[string]string{webRef: "webapp", toolsRef: "tools"} {
		image, err := pack(filepath.Join(binDir, program), ref)
		if err != nil {
			return err
		}
		images = append(images, image)
	}
	return nil
}

// pack makes an archive of an image with that program alone.
func pack(program, ref string) (archive string, err error) {
	archive = filepath.Join(workDir, filepath.Base(program)+".tar")
	cmd := exec.Command(filepath.Join(binDir, "mkimage"), "-o", archive, "-ref", ref, program)
	if out, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("pack the image of %s: %w\n%s", program, err, out)
	}
	return archive, nil
}

// clusters are those that are not yet closed.
var (
	clustersMu sync.Mutex
	clusters   []*testCluster
	cleaning   bool // no new ones
)

// cleanUp ends what still runs, and reports what the host would keep.
func cleanUp() error {
	clustersMu.Lock()
	cleaning = true
	open := slices.Clone(clusters)
	clustersMu.Unlock()
	var errs []error
	for _, c := range open {
		errs = append(errs, c.close())
	}
	errs = append(errs, leftOvers(), os.RemoveAll(workDir))
	return errors.Join(errs...)
}

// leftOvers reports mounts below the work directory, processes that name it,
// cgroups and loop devices. Those of a dying process may take a moment to go.
func leftOvers() error {
	if workDir == "" {
		return nil
	}
	deadline := time.Now().Add(time.Minute)
	for {
		found := hostFindings()
		if len(found) == 0 {
			return nil
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("the host keeps %s", strings.Join(found, ", "))
		}
		time.Sleep(10 * time.Millisecond)
	}
}

func hostFindings() (found []string) {
	if mounts, err := os.ReadFile("/proc/self/mountinfo"); err != nil {
		found = append(found, err.Error())
	} else {
		for line := range strings.Lines(string(mounts)) {
			if strings.Contains(line, workDir) {
				found = append(found, "mount "+strings.TrimSpace(line))
			}
		}
	}
	for _, p := range processes(workDir + "/") {
		if p.pid != os.Getpid() {
			found = append(found, fmt.Sprintf("process %d %s", p.pid, p.command))
		}
	}
	for _, dir := range cgroupDirs(fmt.Sprintf("%s%d-*", prefix, os.Getpid())) {
		found = append(found, "cgroup "+dir)
	}
	return append(found, cloud.LoopDevices(workDir)...)
}

type process struct {
	pid     int
	command string
}

// processes are the host's whose command line contains the text.
func processes(text string) (found []process) {
	paths, _ := filepath.Glob("/proc/[0-9]*/cmdline") // the pattern is good
	for _, path := range paths {
		raw, err := os.ReadFile(path)
		if err != nil || !strings.Contains(string(raw), text) {
			continue // gone meanwhile
		}
		pid, err := strconv.Atoi(filepath.Base(filepath.Dir(path)))
		if err == nil {
			found = append(found, process{pid, strings.ReplaceAll(string(raw), "\x00", " ")})
		}
	}
	return found
}

// sweep removes what runs left that were killed themselves.
func sweep() error {
	var errs []error
	for _, dir := range cgroupDirs(prefix + "*") {
		if abandoned(dir) {
			errs = append(errs, removeCgroupTree(dir))
		}
	}
	dirs, _ := filepath.Glob(filepath.Join(os.TempDir(), prefix+"*")) // the pattern is good
	for _, dir := range dirs {
		if abandoned(dir) {
			errs = append(errs, os.RemoveAll(dir))
		}
	}
	return errors.Join(errs...)
}

// abandoned says whether the run that made the directory is over.
func abandoned(dir string) bool {
	owner, _, _ := strings.Cut(strings.TrimPrefix(filepath.Base(dir), prefix), "-")
	pid, err := strconv.Atoi(owner)
	return err == nil && (pid == os.Getpid() || syscall.Kill(pid, 0) != nil)
}

// cgroupDirs are the roots that match in every hierarchy, of either version.
func cgroupDirs(pattern string) []string {
	v2, _ := filepath.Glob("/sys/fs/cgroup/" + pattern) // the patterns are good
	v1, _ := filepath.Glob("/sys/fs/cgroup/*/" + pattern)
	return append(v2, v1...)
}

// removeCgroupTree removes a tree whose processes are dead or dying.
func removeCgroupTree(root string) error {
	var dirs []string
	err := filepath.WalkDir(root, func(path string, e fs.DirEntry, err error) error {
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		if err == nil && e.IsDir() {
			dirs = append(dirs, path)
		}
		return err
	})
	errs := []error{err}
	for _, dir := range slices.Backward(dirs) {
		deadline := time.Now().Add(time.Minute)
		for {
			err := syscall.Rmdir(dir)
			if err == nil || errors.Is(err, fs.ErrNotExist) {
				break
			}
			if !errors.Is(err, syscall.EBUSY) || time.Now().After(deadline) {
				errs = append(errs, fmt.Errorf("remove cgroup %s: %w", dir, err))
				break
			}
			time.Sleep(5 * time.Millisecond)
		}
	}
	return errors.Join(errs...)
}
