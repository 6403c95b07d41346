package controllerparity

import (
	"encoding/json"
	"errors"
	"flag"
	"io/fs"
	"maps"
	"os"
	"slices"
	"testing"

	"github.com/klauspost/compress/zstd"

	"github.com/shepherd-project/shepherd/scripts/testenv"
)

const (
	// placementsFile is compressed JSON: the results on Kubernetes, by the key of their case.
	placementsFile     = "testdata/placements.zst"
	recordedPlacements = 1000
)

var placementCount = flag.Int("placements", 300, "how many generated cases of placement to compare")

// TestPlacements compares the scheduler and the volume binder with those of Kubernetes.
func TestPlacements(t *testing.T) {
	testenv.Long(t)
	var cases []*placement
	for i := range uint64(*placementCount) {
		cases = append(cases, generatePlacement(*firstSeed+i))
	}
	known := map[string]*placed{}
	if !*live {
		readPlacements(t, &known)
	}
	if *live || *record {
		testenv.Fetched(t, kubernetesPrograms)
		addPlacements(t, cases, known)
	}
	seen := map[string]int{}
	for _, p := range cases {
		t.Run(p.name, func(t *testing.T) { checkPlacement(t, p, known[p.key()], seen) })
	}
	checkPlacementTotals(t, seen)
}

// addPlacements runs the cases on Kubernetes that have no result yet.
func addPlacements(t *testing.T, cases []*placement, known map[string]*placed) {
	missing := slices.DeleteFunc(slices.Clone(cases), func(p *placement) bool { return known[p.key()] != nil })
	for group := range slices.Chunk(missing, placementsPerCluster) {
		ok := t.Run("kubernetes", func(t *testing.T) {
			results := placeOnKubernetes(t, group)
			for _, p := range group {
				known[p.key()] = results[p.name]
			}
		})
		if !ok {
			t.FailNow()
		}
		if *record && !*live {
			writePlacements(t, known)
		}
	}
}

func checkPlacement(t *testing.T, p *placement, want *placed, seen map[string]int) {
	if want == nil {
		t.Fatal("the recording lacks this case; run with -record, or with -live")
	}
	seen["cases"]++
	c := placementCheck{T: t, world: p.decode(p.world), want: want, seen: seen}
	defer func() {
		if t.Failed() {
			t.Logf("\n%s\nKubernetes: %v\nShepherd: %v", p.text(), want, c.got)
		}
	}()
	if !p.batch {
		c.got = placeOnShepherd(t, p)
		c.checkSinglePods()
		c.checkBindings(p.decode(p.pods))
		return
	}
	for _, atOnce := range []int{len(p.pods), 1} {
		if !t.Failed() {
			c.got = placeBatchOnShepherd(t, p, atOnce)
			c.checkBatch()
			c.checkBindings(p.decode(p.pods))
		}
	}
}

// checkPlacementTotals fails if the generator hardly reaches a kind of decision.
func checkPlacementTotals(t *testing.T, seen map[string]int) {
	for _, what := range slices.Sorted(maps.Keys(seen)) {
		t.Logf("%5d %s", seen[what], what)
	}
	if seen["cases"] < 200 {
		return // too few for statistics
	}
	for _, what := range []string{
		"fits", "stays Pending", "preempts", "only NodeResourcesFit", "only TaintToleration", "only NodeAffinity",
		"only InterPodAffinity", "only PodTopologySpread", "only ImageLocality",
	} {
		if seen[what] < seen["cases"]/100 {
			t.Errorf("too few pods were compared in this way: %s", what)
		}
	}
	if seen[fullestHere] > seen[fullestThere] {
		t.Error("batches end up more lopsided than on Kubernetes")
	}
}

func readPlacements(t *testing.T, known *map[string]*placed) {
	data, err := os.ReadFile(placementsFile)
	if errors.Is(err, fs.ErrNotExist) && *record {
		return
	}
	decoder := must(zstd.NewReader(nil))
	defer decoder.Close()
	if err := json.Unmarshal(must(decoder.DecodeAll(must(data, err), nil)), known); err != nil {
		t.Fatal(err)
	}
}

// writePlacements leaves out the results of cases that the generator no longer makes.
func writePlacements(t *testing.T, known map[string]*placed) {
	current := map[string]*placed{}
	for seed := range uint64(recordedPlacements) {
		if key := generatePlacement(seed + 1).key(); known[key] != nil {
			current[key] = known[key]
		}
	}
	encoder := must(zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedBestCompression)))
	if err := os.WriteFile(placementsFile, encoder.EncodeAll(must(json.Marshal(current)), nil), 0o644); err != nil {
		t.Fatal(err)
	}
}
