package goversion

import (
	"go/version"
	"os"
	"slices"
	"strings"
	"testing"
)

func TestVersionsFitTheModule(t *testing.T) {
	module, err := os.ReadFile("../../../go.mod")
	if err != nil {
		t.Fatal(err)
	}
	line := "\ngo " + strings.TrimPrefix(version.Lang(Pinned()), "go") + ".0\n"
	if !strings.Contains(string(module), line) {
		t.Errorf("go.mod lacks the line %q, so no gate tests its oldest version of Go", line)
	}
	if version.Compare(Newest(), Pinned()) <= 0 {
		t.Errorf("%q is not newer than %q", Newest(), Pinned())
	}
}

func TestUpgrade(t *testing.T) {
	for installed, want := range map[string][]string{
		Pinned():   {"GOTOOLCHAIN=" + Newest()},
		Newest():   nil,
		"go1.99.0": nil,
	} {
		if got := Upgrade(installed); !slices.Equal(got, want) {
			t.Errorf("%s: got %q, want %q", installed, got, want)
		}
	}
}
