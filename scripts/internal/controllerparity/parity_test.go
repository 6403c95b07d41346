package controllerparity

import (
	"flag"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/shepherd-project/shepherd/scripts/testenv"
)

const (
	recordingFile = "testdata/kubernetes.zst"
	// recordedSeeds is how many generated sequences the recording has, from the seed 1 on.
	recordedSeeds = 1000
	// perCluster limits the sequences on one Kubernetes, because each leaves nodes that slow the others down.
	perCluster = 500
	// attempts is how often Kubernetes runs a sequence that differs. Its controllers race, so results vary.
	attempts = 3
	// maxShrunk is how many failing sequences one run shrinks.
	maxShrunk = 5
)

var (
	count     = flag.Int("sequences", 250, "how many generated sequences to compare")
	firstSeed = flag.Uint64("seed", 1, "the seed of the first generated sequence")
	live      = flag.Bool("live", false, "run Kubernetes, and shrink the sequences that differ")
	record    = flag.Bool("record", false, "run Kubernetes for what "+recordingFile+" lacks or contradicts, and write it")
)

// readCases returns the fixed sequences. Each starts with a line "# NAME".
func readCases(t *testing.T) (cases []sequence) {
	text, err := os.ReadFile("testdata/cases.txt")
	if err != nil {
		t.Fatal(err)
	}
	for block := range strings.SplitSeq(strings.TrimSpace(string(text)), "\n\n") {
		lines := strings.Split(block, "\n")
		cases = append(cases, sequence{name: strings.TrimPrefix(lines[0], "# "), steps: lines[1:]})
	}
	return cases
}

func generated(first uint64, count int) (sequences []sequence) {
	for i := range uint64(count) {
		sequences = append(sequences, generate(first+i))
	}
	return sequences
}

// comparison has the results of both sides.
type comparison struct {
	kubernetes recording
	// shepherd has two traces of each sequence: with one leader, and with a new one for each step.
	shepherd recording
}

func TestSequences(t *testing.T) {
	testenv.Long(t)
	c := comparison{kubernetes: recording{}, shepherd: recording{}}
	sequences := generated(*firstSeed, *count)
	if !*live {
		c.kubernetes = must(readRecording(recordingFile))
		sequences = append(readCases(t), sequences...)
	}
	if *live || *record {
		testenv.Fetched(t, kubernetesPrograms)
		c.consultKubernetes(t, sequences)
	}
	if *record {
		c.keepOnly(append(readCases(t), generated(1, recordedSeeds)...))
		if err := c.kubernetes.write(recordingFile); err != nil {
			t.Fatal(err)
		}
	}
	var failed []sequence
	for _, s := range sequences {
		if !t.Run(s.name, func(t *testing.T) { c.check(t, s) }) {
			failed = append(failed, s)
		}
	}
	c.summarize(t, sequences)
	if *live && len(failed) > 0 {
		c.reportShrunk(t, failed[:min(len(failed), maxShrunk)])
	}
}

func (c comparison) reportShrunk(t *testing.T, failed []sequence) {
	prepare := func(candidates []sequence) { c.runKubernetes(t, candidates) }
	fails := func(s sequence) bool { return c.failure(t, s) != "" }
	for _, s := range shrink(failed, prepare, fails) {
		t.Errorf("%s, shrunk: %s", s.name, c.failure(t, s))
	}
}

func (c comparison) check(t *testing.T, s sequence) {
	if c.kubernetes[s.text()] == nil {
		t.Fatal("the recording lacks this sequence; run with -record, or with -live")
	}
	if failure := c.failure(t, s); failure != "" {
		t.Error(failure)
	}
}

// failure describes how Shepherd differs from all that Kubernetes has done, or is empty.
func (c comparison) failure(t *testing.T, s sequence) string {
	if c.shepherd[s.text()] == nil {
		c.shepherd.add(s, checkTerminating(t, s, onShepherd(t, s, false)))
		c.shepherd.add(s, checkTerminating(t, s, onShepherd(t, s, true)))
	}
	for i, mode := range []string{"with one leader, ", "with leader changes, "} {
		if v, closest := compareAny(s, c.kubernetes[s.text()], c.shepherd[s.text()][i]); v.unexplained != nil {
			return mode + v.report(s, closest)
		}
	}
	return ""
}

// consultKubernetes runs the sequences that have no trace yet, and repeats those that differ.
func (c comparison) consultKubernetes(t *testing.T, sequences []sequence) {
	for range attempts {
		sequences = slices.DeleteFunc(slices.Clone(sequences), func(s sequence) bool {
			return c.kubernetes[s.text()] != nil && c.failure(t, s) == ""
		})
		c.runKubernetes(t, sequences)
	}
}

func (c comparison) runKubernetes(t *testing.T, sequences []sequence) {
	done := 0
	keep := func(s sequence, states trace) {
		c.kubernetes.add(s, states)
		if done++; done%50 == 0 || done == len(sequences) {
			t.Logf("Kubernetes has run %d of %d sequences", done, len(sequences))
		}
	}
	for batch := range slices.Chunk(sequences, perCluster) {
		if !t.Run("kubernetes", func(t *testing.T) { onKubernetes(t, batch, keep) }) {
			t.FailNow()
		}
	}
}

// keepOnly drops the traces of sequences that no longer exist.
func (c comparison) keepOnly(sequences []sequence) {
	wanted := map[string]bool{}
	for _, s := range sequences {
		wanted[s.text()] = true
	}
	for text := range c.kubernetes {
		if !wanted[text] {
			delete(c.kubernetes, text)
		}
	}
}

func (c comparison) summarize(t *testing.T, sequences []sequence) {
	used, covered := map[string]int{}, coverage{}
	for _, s := range sequences {
		if c.shepherd[s.text()] == nil {
			continue
		}
		compared := len(s.steps)
		for _, states := range c.shepherd[s.text()] {
			v, _ := compareAny(s, c.kubernetes[s.text()], states)
			compared = min(compared, v.steps)
			for name := range v.used {
				used[name]++
			}
		}
		covered.add(s, compared)
	}
	for _, kind := range slices.Sorted(maps.Keys(covered)) {
		t.Logf("%s: compared %d of %d steps", kind, covered[kind].compared, covered[kind].steps)
	}
	if err := covered.check(); err != nil {
		t.Error(err)
	}
	for _, d := range Differences {
		t.Logf("%4d runs show %s", used[d.Name], d.Name)
		if used[d.Name] == 0 && !d.ByChance && len(c.shepherd) >= recordedSeeds && !*live {
			t.Errorf("no sequence shows this difference any more: %s", d.What)
		}
	}
}

func TestGeneratorIsDeterministic(t *testing.T) {
	for seed := range uint64(100) {
		if a, b := generate(seed).text(), generate(seed).text(); a != b || strings.ContainsAny(a, "<>|") {
			t.Fatalf("seed %d gives\n%s\nand\n%s", seed, a, b)
		}
	}
}

func TestRecordingKeepsTraces(t *testing.T) {
	s := sequence{steps: []string{"first", "second"}}
	states := trace{{"Pod/a": {"phase": "a=b c"}, "Node/b": {}}, {"Node/b": {"taints": "x"}}}
	written, file := recording{}, t.TempDir()+"/recording"
	written.add(s, states)
	written.add(s, trace{states[1], states[0]})
	if err := written.write(file); err != nil {
		t.Fatal(err)
	}
	if read := must(readRecording(file)); fmt.Sprint(read) != fmt.Sprint(written) {
		t.Errorf("read %v, want %v", read, written)
	}
}
