package main

import (
	"errors"
	"io"
	"os/exec"
	"strings"
	"testing"

	"github.com/shepherd-project/shepherd/scripts/testenv"
)

func TestGateResumesOnlyOnTheSameCommit(t *testing.T) {
	testenv.Program(t, "git")
	t.Chdir(t.TempDir())
	t.Setenv("XDG_CACHE_HOME", t.TempDir())
	t.Setenv("GIT_CONFIG_GLOBAL", "/dev/null")
	t.Setenv("SOAK_MINUTES", "0")
	shell := func(script string) string {
		t.Helper()
		out, err := exec.Command("sh", "-ec", script).CombinedOutput()
		if err != nil {
			t.Fatalf("%s: %v\n%s", script, err, out)
		}
		return strings.TrimSpace(string(out))
	}
	const commit = "git add .; git -c user.name=test -c user.email=test@example.com commit -qm test"
	// The tier NAME notes that it ran, and runs the commands in .git/NAME.
	shell(`git init -q; mkdir scripts; touch .git/a .git/b
		printf '#!/bin/sh\nprintf $1 >>.git/ran; . .git/$1' >scripts/soak; chmod +x scripts/soak; ` + commit)
	g := gate{resumable: true, tiers: []tier{{"a", alone, []string{"scripts/soak", "a"}}, {"b", alone, []string{"scripts/soak", "b"}}}}
	for _, step := range []struct {
		name, before, minutes, want string
		again, fails                bool
	}{
		{name: "b fails", before: "echo false >.git/b", want: "ab", fails: true},
		{name: "resume", before: ": >.git/b", want: "b"},
		{name: "all have passed"},
		{name: "a fails after it has passed", before: "echo false >.git/a", again: true, want: "ab", fails: true},
		{name: "resume after that", before: ": >.git/a", want: "a"},
		{name: "a longer soak", minutes: "10", want: "ab"},
		{name: "a new file", before: "touch new", want: "ab"},
		{name: "a new commit, edited during b", before: commit + "; echo 'echo x >new' >.git/b", want: "ab"},
		{name: "the edit is undone", before: "git checkout new; : >.git/b", want: "b"},
	} {
		shell(": >.git/ran; " + step.before)
		if step.minutes != "" {
			t.Setenv("SOAK_MINUTES", step.minutes)
		}
		err := g.run(t.Context(), step.again, io.Discard)
		if got := shell("cat .git/ran"); got != step.want || (err != nil) != step.fails {
			t.Fatalf("%s: ran %q with error %v, want %q", step.name, got, err, step.want)
		}
	}
	shell("touch other")
	g.release = true
	if err := g.run(t.Context(), false, io.Discard); !errors.Is(err, errUncommitted) {
		t.Errorf("release check with a new file: %v, want %v", err, errUncommitted)
	}
}
