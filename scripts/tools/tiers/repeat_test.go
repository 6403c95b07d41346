package main

import (
	"errors"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/shepherd-project/shepherd/scripts/testenv"
)

func TestEachTestGetsTheSameTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const workers, duration = 3, 10 * time.Minute
		takes := map[string]time.Duration{
			"quick": time.Millisecond, "medium": 300 * time.Millisecond, "slow": 2 * time.Second, "slower": 5 * time.Second,
			"longer than the search": 11 * time.Minute, "broken": time.Second,
		}
		var subjects []*subject
		for name := range takes {
			subjects = append(subjects, &subject{test: name})
		}
		q := newFairQueue(subjects, duration, workers, 1)
		var (
			running sync.WaitGroup
			mu      sync.Mutex
			threads = map[string][]int{}
		)
		for range workers {
			running.Go(func() {
				for turn, ok := q.next(); ok; turn, ok = q.next() {
					name := turn.subject.test
					mu.Lock()
					threads[name] = append(threads[name], turn.threads)
					mu.Unlock()
					r := turnResult{runs: turn.count, took: time.Duration(turn.count) * takes[name]}
					if name == "broken" {
						r.failure = &failure{}
					}
					time.Sleep(r.took)
					q.finish(turn, r)
				}
			})
		}
		running.Wait()
		var shares []time.Duration
		for _, s := range subjects {
			if got := threads[s.test]; len(got) < 3 || !slices.Equal(got[:3], []int{1, 2, 16}) {
				t.Errorf("%s ran with GOMAXPROCS %v", s.test, got)
			}
			if s.test == "broken" || takes[s.test] > duration {
				if s.turns != 3 {
					t.Errorf("%s had %d turns, want 3", s.test, s.turns)
				}
				continue
			}
			shares = append(shares, s.spent)
		}
		if least := slices.Min(shares); least < 4*time.Minute || slices.Max(shares)-least > takes["slower"] {
			t.Errorf("the tests got %v, want the same time but for one turn", shares)
		}
	})
}

func TestSearchLimitsItsClusters(t *testing.T) {
	process := tier{lane: clusters}
	q := newFairQueue([]*subject{{tier: process}, {tier: process}, {test: "computes"}}, time.Hour, 3, 1)
	first, _ := q.next()
	second, _ := q.next()
	if first.subject.tier.lane != clusters || second.subject.test != "computes" {
		t.Errorf("got %+v and %+v, want one test of each lane", first.subject, second.subject)
	}
}

// luckyTests fail with only one value of GOMAXPROCS, or are not repeated.
const luckyTests = `package a

import ("os"; "os/signal"; "runtime"; "testing"; "time")

func TestLucky(t *testing.T) {
	time.Sleep(time.Millisecond)
	if runtime.GOMAXPROCS(0) == 16 { panic("bad luck") }
}
func TestSound(t *testing.T) {
	time.Sleep(200 * time.Millisecond)
	if _, err := os.Stat("a_test.go"); err != nil || !testing.Short() { t.Error("wrong directory or flags") }
	if signal.Ignored(os.Interrupt) { t.Error("SIGINT is ignored") }
}
func TestPure(t *testing.T) {}
`

func TestSearchFindsATestThatPassesByLuck(t *testing.T) {
	testenv.Long(t)
	newModule(t, map[string]string{"a/a_test.go": luckyTests})
	g := gate{tiers: []tier{{name: "sample", flags: "-short", packages: "./..."}}}
	var out strings.Builder
	err := g.search(t.Context(), options{gate: "ci", repeat: time.Nanosecond}, &printer{to: &out})
	if !errors.Is(err, errSearchFailed) {
		t.Errorf("got %v, want %v", err, errSearchFailed)
	}
	for _, want := range []string{
		"2 tests to repeat", "FAIL a.TestLucky -short with GOMAXPROCS=16", "panic: bad luck",
		"scripts/test -ci -repeat=5m TestLucky", ", 1 failed, 0 skipped",
	} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("the output lacks %q:\n%s", want, &out)
		}
	}
}

func TestSearchSelectsTouchedTests(t *testing.T) {
	testenv.Program(t, "git")
	newModule(t, map[string]string{"a/a_test.go": luckyTests})
	for _, args := range []string{"init -q", "add .", "-c user.name=test -c user.email=test@example.com commit -qm first"} {
		_, err := output(exec.Command("git", strings.Fields(args)...))
		must(t, err)
	}
	write(t, "a/a_test.go", strings.Replace(luckyTests, "200", "100", 1))
	write(t, "b/b_test.go", "package b\nfunc TestNew() {}\n")
	g := gate{tiers: []tier{{name: "sample", packages: "./..."}}}
	var out strings.Builder
	must(t, g.search(t.Context(), options{since: "HEAD", list: true}, &out))
	if got, want := out.String(), "a.TestSound\nb.TestNew\n2 tests to repeat\n"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	err := g.search(t.Context(), options{since: "nowhere", list: true}, &out)
	if err == nil || !strings.Contains(err.Error(), `"nowhere" must name a commit`) {
		t.Errorf("an unknown commit: %v", err)
	}
}
