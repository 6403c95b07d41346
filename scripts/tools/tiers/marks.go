package main

import (
	"fmt"
	"go/ast"
	"slices"
	"strings"
)

// mark is a line such as "//gate:ci" in the doc comment of a test. It stays with the test when that
// is renamed or moved, as a list of names would not.
type mark string

const (
	// markSlow moves a simulation or search from make test to .ci/run, where it runs with -short.
	// Only the release gate runs it under the race detector.
	markSlow mark = "//gate:slow"
	// markCI is for a slow test that has caught a fault, or proves the product's promise. It joins .ci/run.
	markCI mark = "//gate:ci"
	// markRelease moves a test from make test-all to the release gate, or adds one with the build tag soak to it.
	// The name of a part of that gate follows.
	markRelease mark = "//gate:release"
	// markNoRace keeps a test from the race detector, which makes it five to ten times slower.
	markNoRace mark = "//gate:norace"
	// markOptional lets a strict gate skip the test. The reason follows.
	markOptional mark = "//gate:optional"
	// markProves is followed by names of guarantees in cluster/guarantees.md.
	markProves mark = "//gate:proves"

	// markSoak is not written: a test has it if its file needs the build tag soak.
	markSoak mark = "soak"
)

var testMarks = []mark{markSlow, markCI, markRelease, markNoRace, markOptional, markProves}

// marks has the words that follow each mark.
type marks map[mark][]string

func (m marks) has(name mark) bool {
	_, ok := m[name]
	return ok
}

// part returns the part of the release gate that the marks name, or "".
func (m marks) part() string {
	if words := m[markRelease]; len(words) > 0 {
		return strings.TrimSuffix(words[0], ":")
	}
	return ""
}

// read adds the marks of a comment. If m is nil, the comment belongs to no test, and may have none.
func (m marks) read(comment *ast.CommentGroup) error {
	for _, line := range comment.List {
		if !strings.HasPrefix(line.Text, "//gate:") {
			continue
		}
		word, rest, _ := strings.Cut(line.Text, " ")
		name := mark(word)
		if m == nil || !slices.Contains(testMarks, name) {
			return fmt.Errorf("%q has no effect here: only a test's doc comment takes marks, which are %v", line.Text, testMarks)
		}
		m[name] = append(m[name], strings.Fields(rest)...)
	}
	return nil
}
