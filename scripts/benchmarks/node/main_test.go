package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// Shepherd's half of the benchmark at its smallest, with real pods. No time is judged.
//
//gate:release operations: it links four programs, and starts two machines
func TestShepherdIsMeasured(t *testing.T) {
	testenv.Root(t)
	testenv.Long(t)
	dir := t.TempDir()
	o := options{bin: dir, image: filepath.Join(dir, "idle.tar"), single: 1, burst: 5, idle: 2}
	for _, command := range [][]string{
		{"../../programs", dir},
		{"go", "build", "-o", dir, "./idle"},
		{"go", "run", "../../tools/mkimage", "-o", o.image, "-ref", imageName, filepath.Join(dir, "idle")},
	} {
		if out, err := exec.CommandContext(t.Context(), command[0], command[1:]...).CombinedOutput(); err != nil {
			t.Fatalf("%v: %v: %s", command, err, out)
		}
	}
	got, err := measureShepherd(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}
	if got.single <= 0 || got.burst <= 0 || got.burstCPU <= 0 || got.nodeMemory <= 0 || got.allMemory <= 0 {
		t.Errorf("a figure is missing: %+v", got)
	}
}

// `scripts/bench` without a name goes on to its other benchmarks only after a success.
func TestUnavailableKubernetesIsLeftOut(t *testing.T) {
	testenv.Root(t)
	testenv.Long(t)
	t.Setenv("XDG_CACHE_HOME", t.TempDir())
	got, err := measureKubernetes(t.Context(), options{image: os.DevNull})
	if err != nil || got != (result{}) {
		t.Errorf("got %+v and the error %v, want neither", got, err)
	}
}

func TestSamplesCoverTheRelistPeriod(t *testing.T) {
	for sample, millis := range []int{200, 450, 700, 950} {
		if got, want := pauseBefore(sample, 4), time.Duration(millis)*time.Millisecond; got != want {
			t.Errorf("sample %d of 4 follows a pause of %v, want %v", sample, got, want)
		}
	}
}

func TestTable(t *testing.T) {
	o := options{single: 3, burst: 10, idle: 4}
	ours := result{single: 50 * time.Millisecond, burst: time.Second, burstCPU: time.Second, nodeMemory: 80 << 20, allMemory: 100 << 20}
	theirs := result{single: time.Second, burst: 10 * time.Second, burstCPU: 5 * time.Second, nodeMemory: 320 << 20, allMemory: 750 << 20}
	const want = `| measurement | Kubernetes | Shepherd | ratio |
|---|---|---|---|
| one pod from creation to Ready, median of 3 | 1000 ms | 50 ms | 20.0 |
| 10 pods at once, until all are Ready | 10.00 s | 1.00 s | 10.0 |
| CPU time for each of those pods | 500 ms | 100 ms | 5.0 |
| PSS with 4 idle pods, the node alone | 320 MiB | 80 MiB | 4.0 |
| the same with the control plane | 750 MiB | 100 MiB | 7.5 |
`
	if got := table(o, ours, theirs); got != want {
		t.Errorf("got\n%s", got)
	}
	if got := table(o, ours, result{}); !strings.Contains(got, "median of 3 |  | 50 ms |  |\n") {
		t.Errorf("without Kubernetes:\n%s", got)
	}
}

func TestBadSizesAreRefused(t *testing.T) {
	for _, size := range []int{-1, 0, maxPods + 1} {
		o := options{single: 1, burst: size, idle: 1, limit: time.Minute}
		if err := o.validate(); err == nil || !strings.Contains(err.Error(), "must be from 1 to") {
			t.Errorf("-burst %d: error %v", size, err)
		}
	}
}

func TestPodCIDRFitsThePods(t *testing.T) {
	for pods, want := range map[int]int{1: 24, 253: 24, 254: 23, 509: 23, 510: 22} {
		if got := nodeMask(pods); got != want {
			t.Errorf("%d pods get a /%d, want a /%d", pods, got, want)
		}
	}
}
