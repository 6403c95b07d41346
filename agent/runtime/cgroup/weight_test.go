package cgroup

import (
	"os"
	"path/filepath"
	"testing"
)

// The files stand in for cgroup v2, which the runtime's tests reach only on some hosts.
func TestWeightsOfCgroupV2(t *testing.T) {
	g := Group{Unified: t.TempDir()}
	if next, err := g.NextWeight(true); next != 0 || err != nil {
		t.Errorf("without the controller: %d, %v", next, err)
	}
	put := func(file, text string) {
		if err := os.WriteFile(filepath.Join(g.Unified, file), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	for current, want := range map[string][2]int64{"100\n": {25, 0}, "25\n": {0, 100}, "70\n": {0, 0}} {
		put("cpu.weight", current)
		for i, yield := range []bool{true, false} {
			if next, err := g.NextWeight(yield); next != want[i] || err != nil {
				t.Errorf("from %q, yield %v: %d, %v", current, yield, next, err)
			}
		}
	}
	put("cpu.weight", "")
	put("io.weight", "")
	if err := g.SetWeight(25); err != nil {
		t.Fatal(err)
	}
	for _, file := range []string{"cpu.weight", "io.weight"} {
		if got, err := number(filepath.Join(g.Unified, file)); got != 25 || err != nil {
			t.Errorf("%s: %d, %v", file, got, err)
		}
	}
}
