package replicas

import (
	"flag"
	"os"
	"path/filepath"
	"sync"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/volume/replica"
)

var recordInto = flag.String("record", "", "write the fixtures of this build into that directory")

// withEarlierFiles runs a test for each release in testdata. First, stop brings the model of DRBD into a state and
// stops the agents. Then the record, and one file of each node, are replaced by what that release had in the same state.
func withEarlierFiles(t *testing.T, state string, stop func(*world), file func(*node) string, test func(*testing.T, *world)) {
	if *recordInto != "" {
		withVolume(t, func(_ *testing.T, w *world) {
			stop(w)
			w.saveFixture(filepath.Join(*recordInto, state), file)
		})
	}
	for _, release := range []string{"d52e2aa6", "64c1f127", "9d53dcef", "61c4a640", "73b41a87", "42360354"} {
		t.Run(release, func(t *testing.T) {
			withVolume(t, func(t *testing.T, w *world) {
				stop(w)
				w.loadFixture(filepath.Join("testdata", release, state), file)
				test(t, w)
			})
		})
	}
}

func (w *world) saveFixture(dir string, file func(*node) string) {
	must(w.t, os.MkdirAll(dir, 0o755))
	record := w.object().Annotations[replica.Annotation]
	must(w.t, os.WriteFile(filepath.Join(dir, "record.json"), []byte(record), 0o644))
	for _, n := range []*node{w.a, w.b} {
		data, err := os.ReadFile(file(n))
		must(w.t, err)
		must(w.t, os.WriteFile(filepath.Join(dir, n.name+"-"+filepath.Base(file(n))), data, 0o644))
	}
}

func (w *world) loadFixture(dir string, file func(*node) string) {
	record, err := os.ReadFile(filepath.Join(dir, "record.json"))
	must(w.t, err)
	w.edit(func(v *corev1.PersistentVolume) *corev1.PersistentVolume {
		v.Annotations[replica.Annotation] = string(record)
		return v
	})
	for _, n := range []*node{w.a, w.b} {
		data, err := os.ReadFile(filepath.Join(dir, n.name+"-"+filepath.Base(file(n))))
		must(w.t, err)
		must(w.t, os.WriteFile(file(n), data, 0o600))
	}
}

func TestAttachmentsOfAnEarlierReleaseGoOn(t *testing.T) {
	stop := func(w *world) {
		w.a.stopAgent()
		w.b.stopAgent()
	}
	file := func(n *node) string { return filepath.Join(n.runDir(), volumeName, "attachment.json") }
	withEarlierFiles(t, "running", stop, file, func(t *testing.T, w *world) {
		before := *w.record()
		pod := w.a.pod.Load()
		w.a.start()
		w.b.start()
		for range 100 {
			if !w.writes() {
				t.Fatalf("writes have stopped, with the record %+v", *w.record())
			}
		}
		if after := *w.record(); after != before || !pod.Load() {
			t.Errorf("the pod has ended, or the record has changed from %+v to %+v", before, after)
		}

		w.a.powerCut()
		w.b.serve()
	})
}

func TestSealsOfAnEarlierReleaseCount(t *testing.T) {
	stop := func(w *world) {
		w.notReady.Store(true)
		var secondary sync.WaitGroup
		secondary.Go(func() { w.b.shutDown(0) })
		w.a.shutDown(0)
		secondary.Wait()
	}
	file := func(n *node) string { return filepath.Join(n.copyDir(), markerFile) }
	withEarlierFiles(t, "stopped", stop, file, func(_ *testing.T, w *world) {
		w.b.start()
		w.b.serve() // alone, which only a seal permits
		w.a.start()
		w.awaitRedundancy()
	})
}
