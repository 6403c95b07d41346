package main

import (
	"encoding/xml"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// The whole benchmark at its smallest, on real servers. No time is judged.
func TestSmallClusterIsMeasured(t *testing.T) {
	testenv.Long(t)
	bin := filepath.Join(t.TempDir(), "shepherd")
	if out, err := exec.CommandContext(t.Context(), "../../programs", filepath.Dir(bin), "shepherd").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	o, got := options{sizes: []int{100}, samples: 1, kills: 1, memoryGiB: 4, idle: time.Millisecond, limit: 5 * time.Minute, full: true}, results{}
	if err := measure(t.Context(), o, &shepherd{bin: bin}, 100, got); err != nil {
		t.Fatal(err)
	}
	for _, m := range append([]metric{mRate, mPodCPU, mMemory, mGap, mNextPod}, latencies...) {
		if got[100][m] <= 0 {
			t.Errorf("%s is %v", m, got[100][m])
		}
	}
}

func TestReportJudgesWhatWasMeasured(t *testing.T) {
	ours := results{0: {}, 1000: {mDeployment: 10}, 10000: {mDeployment: 20, mRate: 500}}
	theirs := results{10000: {mDeployment: 100, mRate: 50}}
	text := report(ours, theirs)
	const want = `|

met    Deployment to pod Running, ms, 10000 pods: 0.20 times Kubernetes (target 0.5)
MISSED Deployment to pod Running, ms, 10000 pods: 2.00 times that at 1000 pods (target 1.5)
met    Deployment to pod Running, ms, 10000 pods: 0.20 times Kubernetes (target 0.25)
MISSED bulk rollout, pods/s, 10000 pods: 10.00 times Kubernetes (target 30)
`
	if !strings.HasSuffix(text, want) || !strings.Contains(text, "| - | 10 | 20 / 100 |") {
		t.Error(text)
	}
	ours[1000][mGuarded], ours[10000][mGuarded], theirs[10000][mGuarded] = 10, 20, 100
	var svg struct {
		Points []struct{} `xml:"circle"`
	}
	if err := xml.Unmarshal([]byte(picture(ours, theirs)), &svg); err != nil || len(svg.Points) != 3 {
		t.Errorf("the plot has %d points: %v", len(svg.Points), err)
	}
}

func TestBadSizesAreRefused(t *testing.T) {
	for _, text := range []string{"", "0", "-50", "75", "100,50", "100,100", "1k"} {
		if sizes, err := parseSizes(text); err == nil || !strings.Contains(err.Error(), "is not a multiple of") {
			t.Errorf("%q is read as %v: error %v", text, sizes, err)
		}
	}
}
