package podparity

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"regexp/syntax"
	"slices"
	"strings"
	"sync"
	"testing"
)

// pattern is a compiled Fact.
type pattern struct {
	Fact
	name, in, kubernetes *regexp.Regexp
}

// prose is the name of the group that takes any words of a message.
const prose = "prose"

var reference = regexp.MustCompile(`\$\{(\w+)\}`)

func whole(expression string) *regexp.Regexp { return regexp.MustCompile("^(?:" + expression + ")$") }

// compileAll refuses a Fact that does not name both results.
func compileAll(differences []Difference) (patterns []*pattern, err error) {
	for _, d := range differences {
		for _, f := range d.Facts {
			if err := checkResults(f); err != nil {
				return nil, fmt.Errorf("the difference %q: %w", f, err)
			}
			patterns = append(patterns, &pattern{f, whole(f.Name), whole(cmp.Or(f.In, ".*")), whole(f.Kubernetes)})
		}
	}
	return patterns, nil
}

func checkResults(f Fact) error {
	isProse := func(group string) bool { return group == prose && strings.HasSuffix(f.Name, ".message") }
	isRepeated := func(group string) bool { return isProse(group) || strings.Contains(f.Shepherd, "${"+group+"}") }
	return errors.Join(checkResult(f.Kubernetes, isRepeated), checkResult(reference.ReplaceAllString(f.Shepherd, ""), isProse))
}

// checkResult refuses a wildcard outside the named groups that may have one.
func checkResult(expression string, isFree func(group string) bool) error {
	parsed, err := syntax.Parse(expression, syntax.Perl)
	if err != nil {
		return err
	}
	if hasWildcard(parsed, false, isFree) {
		return fmt.Errorf("%s has a wildcard: name the result, or add a placeholder to reduce", expression)
	}
	return nil
}

// hasWildcard reports whether an expression repeats a class of characters that has more than those of numbers.
func hasWildcard(e *syntax.Regexp, repeated bool, isFree func(group string) bool) bool {
	switch e.Op {
	case syntax.OpCapture:
		if e.Name != "" && isFree(e.Name) {
			return false
		}
	case syntax.OpStar, syntax.OpPlus, syntax.OpRepeat:
		repeated = true
	case syntax.OpAnyChar, syntax.OpAnyCharNotNL:
		return repeated
	case syntax.OpCharClass:
		return repeated && slices.ContainsFunc(e.Rune, func(r rune) bool { return r < ',' || r > '9' })
	}
	return slices.ContainsFunc(e.Sub, func(sub *syntax.Regexp) bool { return hasWildcard(sub, repeated, isFree) })
}

func (p *pattern) accepts(m mismatch) bool {
	if !p.name.MatchString(m.fact) || !slices.ContainsFunc(strings.Split(m.context, " "), p.in.MatchString) {
		return false
	}
	groups := p.kubernetes.FindStringSubmatch(m.kubernetes)
	if groups == nil {
		return false
	}
	shepherd := reference.ReplaceAllStringFunc(p.Shepherd, func(text string) string {
		return regexp.QuoteMeta(groups[p.kubernetes.SubexpIndex(strings.Trim(text, "${}"))])
	})
	return compiled(shepherd).MatchString(m.shepherd)
}

var expressions sync.Map // *regexp.Regexp by its text

// compiled is whole with a cache.
func compiled(expression string) *regexp.Regexp {
	e, known := expressions.Load(expression)
	if !known {
		e, _ = expressions.LoadOrStore(expression, whole(expression))
	}
	return e.(*regexp.Regexp)
}

func TestDifferencesNameBothResults(t *testing.T) {
	_, err := compileAll(Differences)
	check(t, err)
	for _, f := range []Fact{
		{"Groups", "", `.*`, `0`},
		{"Groups", "", `0`, `\S+`},
		{"Groups", "", `0`, `[^|]{0,99}`},
		{"content", "", `seen=.*`, ``},
		{"content", "", `seen=(?P<rest>.*)`, ``},
		{"content", "", `(?P<rest>.*)`, `${rest}(.|\n)+`},
		{"content", "", `none`, `(?P<prose>.*)`},
	} {
		if err := checkResults(f); err == nil || !strings.Contains(err.Error(), "has a wildcard") {
			t.Errorf("%q: got %v", f, err)
		}
	}
}

// Each of these passed as a listed difference while the patterns had wildcards.
func TestDifferencesHideNoOthers(t *testing.T) {
	patterns, err := compileAll(Differences)
	check(t, err)
	const noted = "kubernetes.io/config.seen=\"2026-01-02T03:04:05.6Z\"\nkubernetes.io/config.source=\"api\"\nnote=\"a\""
	recorded, err := readRecording("testdata/kubernetes.txt.zst")
	check(t, err)
	mounts := recorded["propagation"]["web status.volumeMounts"]
	recursive := strings.ReplaceAll(mounts, "Disabled", "Enabled")
	for _, c := range []struct{ pod, fact, kubernetes, listed, other string }{
		{"fsgroup-of-objects", "content /meta/..TIME/annotations", noted, `note="a"`, `note="b"`},
		{"prefixed-capability", "CapEff", "00000000a80425fb", "00000000a80435fb", "00000000a82435fb"},
		{"group-of-the-image", "Gid", "1000", "50", "0"},
		{"group-of-the-user", "Groups", "10 3000", "0 10 3000", "0 3000"},
		{"propagation", "status.volumeMounts", mounts, recursive, strings.Replace(recursive, "/both", "/other", 1)},
		{"propagation", "status.volumeMounts", mounts, recursive, none},
	} {
		cases := fixedCases()
		pod := cases[slices.IndexFunc(cases, func(each *testCase) bool { return each.Name == c.pod })]
		for result, want := range map[string]bool{c.listed: true, c.other: false} {
			kubernetes, shepherd := maps.Clone(recorded[c.pod]), maps.Clone(recorded[c.pod])
			kubernetes["web "+c.fact], shepherd["web "+c.fact] = c.kubernetes, result
			m := compare(pod, kubernetes, shepherd)[0]
			if got := slices.ContainsFunc(patterns, func(p *pattern) bool { return p.accepts(m) }); got != want {
				t.Errorf("%s: accepted is %t for %s", c.pod, got, m)
			}
		}
	}
}
