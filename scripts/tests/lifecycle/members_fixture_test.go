package lifecycle

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"testing"
	"time"
)

// quorumLab runs databases that replicate themselves. Their members start on the servers a, b and c.
// No fault hits the worker "store", which has the bucket and the writers.
type quorumLab struct {
	*site
	store  *host
	bucket *bucket
	sets   []*memberSet
	// limitsGaps is set by a step in which the writers must keep to memberSet.gapLimit.
	limitsGaps bool
}

// memberSet is the StatefulSet db of testdata/members, with its writer from scripts/internal/writer.
type memberSet struct {
	program string // also its namespace
	writer  string // the URL
	// undone has the indexes of the acknowledged writes that came after a backup, and were undone by its restore.
	undone map[int]bool
}

func newQuorumLab(t *testing.T, programs ...string) *quorumLab {
	s := newSite(t, "a", "b", "c", "store")
	need(t, "writer.tar")
	l := &quorumLab{site: s, store: s.hosts["store"], bucket: s.withBucket()}
	for _, program := range programs {
		need(t, program+"-image.tar")
		l.sets = append(l.sets, &memberSet{program: program, undone: map[int]bool{}})
	}
	s.laptop.ok(`printf 'machines: [a, b, c]\nworkers: [store]\n' >cluster.yaml; sheepctl cluster up -f cluster.yaml`)
	s.laptop.ok("rm cluster.yaml; sheepctl cordon store")
	l.store.ok("sheepctl image import /builds/writer.tar")
	for _, set := range l.sets {
		s.laptop.ok("sheepctl image import --all-nodes /builds/" + set.program + "-image.tar")
	}
	t.Cleanup(l.logPodsOfFailure)
	l.install()
	return l
}

// install starts the members, and then their writers.
func (l *quorumLab) install() {
	for _, set := range l.sets {
		manifest, err := os.ReadFile("testdata/members/" + set.program + ".yaml")
		must(l.t, err)
		l.laptop.ok("sheepctl create namespace " + set.program)
		l.laptop.ok("sheepctl apply -n " + set.program + " -f - <<'END OF FILE'\n" + string(manifest) + "END OF FILE")
	}
	l.each(awaitRollout)
	l.each(`sheepctl run $ns --image=test/writer:1 --overrides='{"spec":{"nodeName":"store"}}' -- $ns
		sheepctl wait pod/$ns --for=condition=Ready --timeout=3m`)
	for _, set := range l.sets {
		set.writer = "http://" + l.laptop.ok("sheepctl get pod "+set.program+" -o jsonpath={.status.podIP}") + ":8080"
	}
	l.laptop.ok("sheepctl uncordon store")
	l.step("start", l.awaitWrites)
}

const awaitRollout = "sheepctl rollout status -n $ns statefulset/db --timeout=10m"

// each runs a script on the laptop for all sets at once, with the namespace in $ns. It returns the outputs.
func (l *quorumLab) each(script string) []string {
	l.t.Helper()
	outputs := make([]string, len(l.sets))
	errs := make([]error, len(l.sets))
	var running sync.WaitGroup
	for i, set := range l.sets {
		running.Go(func() { outputs[i], errs[i] = l.laptop.try("ns=" + set.program + "\n" + script) })
	}
	running.Wait()
	must(l.t, errors.Join(errs...))
	return outputs
}

// memberOn returns the name of a set's pod on a node.
func (l *quorumLab) memberOn(set *memberSet, node string) string {
	l.t.Helper()
	const name = " -o jsonpath={.items[0].metadata.name}"
	return l.laptop.ok("sheepctl get pods -n " + set.program + " --field-selector spec.nodeName=" + node + name)
}

// ask repeats a request to a writer until it succeeds, and decodes the response.
func (l *quorumLab) ask(set *memberSet, path string, into any) {
	l.t.Helper()
	await(l.t, func() error {
		out, err := l.store.try("curl -sS --fail-with-body '" + set.writer + path + "'")
		if err != nil {
			return err
		}
		return json.Unmarshal([]byte(out), into)
	})
}

// acknowledged returns how many writes each set has acknowledged.
func (l *quorumLab) acknowledged() []int {
	l.t.Helper()
	counts := make([]int, len(l.sets))
	for i, set := range l.sets {
		l.ask(set, "/acknowledged", &counts[i])
	}
	return counts
}

// awaitWrites waits until each set has acknowledged more writes than can have been in flight.
func (l *quorumLab) awaitWrites() {
	l.t.Helper()
	before := l.acknowledged()
	await(l.t, func() error {
		for i, count := range l.acknowledged() {
			if count < before[i]+10 {
				return fmt.Errorf("%s acknowledges no writes", l.sets[i].program)
			}
		}
		return nil
	})
}

// step runs an operation under writes. Afterwards all members must take new writes, and have the earlier ones.
func (l *quorumLab) step(name string, operation func()) {
	l.t.Helper()
	l.stepUndoing(name, func() (from, to []int) {
		operation()
		none := make([]int, len(l.sets))
		return none, none
	})
}

// stepUndoing is step for an operation that may undo the writes between two results of acknowledged.
func (l *quorumLab) stepUndoing(name string, operation func() (from, to []int)) {
	l.t.Helper()
	began := time.Now()
	since := l.acknowledged()
	l.limitsGaps = false
	from, to := operation()
	l.each(awaitRollout)
	for i, set := range l.sets {
		var report struct {
			Acknowledged int
			LongestGap   time.Duration
			Lost         []int
		}
		l.ask(set, fmt.Sprint("/report?since=", since[i]), &report)
		undoneBefore := len(set.undone)
		var lost []int
		for _, index := range report.Lost {
			if from[i] <= index && index < to[i] {
				set.undone[index] = true
			}
			if !set.undone[index] {
				lost = append(lost, index)
			}
		}
		l.t.Logf("%s, %s: %d writes acknowledged, %d lost, %d newer than the backup; longest gap %v; took %v",
			set.program, name, report.Acknowledged, len(lost), len(set.undone)-undoneBefore,
			report.LongestGap.Round(time.Millisecond), time.Since(began).Round(time.Second))
		if l.limitsGaps && report.LongestGap > set.gapLimit() {
			l.t.Errorf("%s has taken no write for %v; the limit is %v", set.program, report.LongestGap, set.gapLimit())
		}
		if len(lost) > 0 {
			l.t.Errorf("after %s, %s has lost the acknowledged writes %v; only those from %d to before %d may be undone",
				name, set.program, lost, from[i], to[i])
		}
	}
	if l.t.Failed() {
		l.t.FailNow()
	}
}

func (l *quorumLab) logPodsOfFailure() {
	if !l.t.Failed() {
		return
	}
	commands := []string{"sheepctl get pods -A -o wide", "sheepctl doctor"}
	for _, set := range l.sets {
		commands = append(commands, "sheepctl logs --tail=15 "+set.program,
			"sheepctl logs --tail=-1 --limit-bytes=12000 --all-containers --prefix --ignore-errors -l app=db -n "+set.program,
			"sheepctl logs --tail=40 --all-containers --prefix --ignore-errors -l app=db -n "+set.program)
	}
	out, err := l.laptop.try("set +e; " + strings.Join(commands, "; "))
	l.t.Logf("the pods (%v):\n%s", err, out)
}
