package main

import (
	"slices"
	"strings"
	"testing"
)

func TestBatchesRunExactlyThePendingTests(t *testing.T) {
	compiled := map[string][]string{"a": {"A", "B", "C"}, "b": {"C", "D"}, "c": {"E", "F"}}
	for pending, want := range map[string][]string{
		"a.A a.B a.C b.C b.D c.E c.F": {"./a ./b ./c"},
		"a.B a.C b.C b.D c.E":         {"./a ./b ./c -skip=^(A|F)$"},
		"a.A a.B b.C b.D c.E c.F":     {"./b -run=^(C|D)$", "./a ./c -skip=^(C)$"},
		"a.A b.C b.D":                 {"./a -run=^(A)$", "./b"},
	} {
		j := &job{compiled: compiled}
		for name := range strings.FieldsSeq(pending) {
			pkg, test, _ := strings.Cut(name, ".")
			j.units = append(j.units, &unit{pkg: pkg, test: test})
		}
		var got []string
		for _, b := range j.batches(j.units) {
			command := strings.TrimPrefix(strings.Join(b.command, " "), "go test ")
			got = append(got, strings.Replace(command, " -json -vet=off -timeout=0 -count=1", "", 1))
		}
		if !slices.Equal(got, want) {
			t.Errorf("%s: got %q, want %q", pending, got, want)
		}
	}
}
