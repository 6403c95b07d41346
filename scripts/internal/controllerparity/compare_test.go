package controllerparity

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"
)

// mismatch is a field that has two values.
type mismatch struct {
	field, kubernetes, shepherd string
}

func (m mismatch) String() string {
	return fmt.Sprintf("%s: Kubernetes %q, Shepherd %q", m.field, m.kubernetes, m.shepherd)
}

func mismatches(kubernetes, shepherd state) (found []mismatch) {
	exists := map[bool]string{true: "true"}
	for _, key := range keysOfBoth(kubernetes, shepherd) {
		k, s := kubernetes[key], shepherd[key]
		if k == nil || s == nil {
			found = append(found, mismatch{key + " exists", exists[k != nil], exists[s != nil]})
			continue
		}
		for _, name := range keysOfBoth(k, s) {
			if k[name] != s[name] {
				found = append(found, mismatch{key + " " + name, k[name], s[name]})
			}
		}
	}
	return found
}

func (s state) String() string {
	var lines []string
	for _, key := range slices.Sorted(maps.Keys(s)) {
		lines = append(lines, key+" "+s[key].String())
	}
	return strings.Join(lines, "\n")
}

// verdict is the result of comparing two traces of a sequence.
type verdict struct {
	// steps is how many were compared. The last one has the unexplained mismatches, if there are any.
	steps       int
	unexplained []mismatch
	// used has the indexes in Differences that explain the others.
	used map[int]bool
}

func compare(s sequence, kubernetes, shepherd trace) verdict {
	v := verdict{used: map[int]bool{}}
	for i := range s.steps {
		v.steps++
		history := strings.Join(s.steps[:i+1], "\n")
		diverged := false
		for _, m := range mismatches(kubernetes[i], shepherd[i]) {
			index, results := explain(m, history, kubernetes[i], shepherd[i])
			if results == nil {
				v.unexplained = append(v.unexplained, m)
				continue
			}
			v.used[index] = true
			diverged = diverged || results.Diverges
		}
		if diverged {
			v.unexplained = nil
		}
		if diverged || v.unexplained != nil {
			break
		}
	}
	return v
}

// compareAny returns the verdict for the one of Kubernetes' traces that fits best.
func compareAny(s sequence, kubernetes []trace, shepherd trace) (best verdict, closest trace) {
	for _, states := range kubernetes {
		v := compare(s, states, shepherd)
		if v.unexplained == nil {
			return v, states
		}
		if v.steps > best.steps {
			best, closest = v, states
		}
	}
	return best, closest
}

// explain returns the index of the difference that accepts a mismatch, and its results. They are nil if there is none.
func explain(m mismatch, history string, kubernetes, shepherd state) (int, *Results) {
	for i, d := range Differences {
		for _, r := range d.Results {
			if r.match(m, history, kubernetes, shepherd) {
				return i, &r
			}
		}
	}
	return 0, nil
}

func (r Results) match(m mismatch, history string, kubernetes, shepherd state) bool {
	whole := func(pattern, text string) bool { return compiled("^(?:" + pattern + ")$").MatchString(text) }
	part := func(pattern, text string) bool { return compiled("(?m)" + pattern).MatchString(text) }
	if !whole(r.Field, m.field) || !whole(r.Kubernetes, m.kubernetes) || !whole(r.Shepherd, m.shepherd) {
		return false
	}
	if !maps.Equal(kubernetes[r.Same], shepherd[r.Same]) {
		return false
	}
	key, _, _ := strings.Cut(m.field, " ")
	return part(r.After, history) && part(r.Object, kubernetes[key].String()) && part(r.While, kubernetes.String())
}

var patterns sync.Map

func compiled(pattern string) *regexp.Regexp {
	re, ok := patterns.Load(pattern)
	if !ok {
		re = regexp.MustCompile(pattern)
		patterns.Store(pattern, re)
	}
	return re.(*regexp.Regexp)
}

// report describes the first step after which the clusters differ.
func (v verdict) report(s sequence, kubernetes trace) string {
	lines := append([]string{"after the steps"}, s.steps[:v.steps]...)
	lines = append(lines, "the clusters differ in")
	for _, m := range v.unexplained {
		lines = append(lines, m.String())
	}
	return strings.Join(append(lines, "Kubernetes has", kubernetes[v.steps-1].String()), "\n")
}
