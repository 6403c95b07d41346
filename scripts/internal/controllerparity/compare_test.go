package controllerparity

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// mismatch is a field that has two values. The field "exists" is "true" or empty.
type mismatch struct {
	key, field, kubernetes, shepherd string
}

func (m mismatch) String() string {
	return fmt.Sprintf("%s %s: Kubernetes %q, Shepherd %q", m.key, m.field, m.kubernetes, m.shepherd)
}

func mismatches(kubernetes, shepherd state) (found []mismatch) {
	exists := map[bool]string{true: "true"}
	for _, key := range keysOfBoth(kubernetes, shepherd) {
		k, s := kubernetes[key], shepherd[key]
		if k == nil || s == nil {
			found = append(found, mismatch{key, "exists", exists[k != nil], exists[s != nil]})
			continue
		}
		for _, name := range keysOfBoth(k, s) {
			if k[name] != s[name] {
				found = append(found, mismatch{key, name, k[name], s[name]})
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
	// used has the names of the differences that explain the others.
	used map[string]bool
}

// compare requires an explanation for each mismatch of a step, also if another one ends the comparison.
func compare(s sequence, kubernetes, shepherd trace) verdict {
	v := verdict{used: map[string]bool{}}
	c := &scene{specs: map[string]object{}, reported: map[string]string{}}
	for i, step := range s.steps {
		v.steps++
		c.advance(step, kubernetes[i], shepherd[i])
		diverged := false
		var others []mismatch
		for _, m := range mismatches(c.kubernetes, c.shepherd) {
			at := slices.IndexFunc(excuses, func(e excuse) bool { return e.accepts(c, m) })
			if at < 0 {
				others = append(others, m)
				continue
			}
			v.used[excuses[at].difference] = true
			diverged = diverged || excuses[at].diverges
		}
		for _, m := range others {
			if !diverged || !c.isConsequence(m) {
				v.unexplained = append(v.unexplained, m)
			}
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

// report describes the first step after which the clusters differ.
func (v verdict) report(s sequence, kubernetes trace) string {
	lines := append([]string{"after the steps"}, s.steps[:v.steps]...)
	lines = append(lines, "the clusters differ in")
	for _, m := range v.unexplained {
		lines = append(lines, m.String())
	}
	return strings.Join(append(lines, "Kubernetes has", kubernetes[v.steps-1].String()), "\n")
}
