package main

import (
	"errors"
	"strings"
	"testing"

	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// crashingTests has the declarations that the cases of TestCrashStopsNoOtherTest share. In a package's first
// process, TestBystander runs until the crash, which waits for it to begin.
const crashingTests = `package a

import ("os"; "testing"; "testing/synctest"; "time")

var _ = synctest.Test
var begun = make(chan struct{})
var first bool

func TestMain(m *testing.M) {
	first = os.Mkdir("../bin", 0o700) == nil
	m.Run()
}

func TestBystander(t *testing.T) {
	t.Parallel()
	close(begun)
	if first { time.Sleep(time.Hour) }
}

func besideBystander(t *testing.T) {
	t.Parallel()
	if first { <-begun }
}

func inBackground() {
	go func() { panic("planted") }()
	time.Sleep(time.Hour)
}
`

func TestCrashStopsNoOtherTest(t *testing.T) {
	testenv.Long(t)
	keepBuildCache(t)
	const onlyCulprit = "2 passed, 1 failed, 0 skipped, 0 flaky"
	for name, c := range map[string]struct{ body, says string }{
		"panic":                    {`panic("planted")`, onlyCulprit},
		"exit":                     {`os.Exit(3)`, onlyCulprit},
		"panic of a goroutine":     {`inBackground()`, onlyCulprit},
		"panic beside a test":      {`besideBystander(t); panic("planted")`, onlyCulprit},
		"goroutine beside a test":  {`besideBystander(t); inBackground()`, "2 passed, 2 failed, 0 skipped, 0 flaky"},
		"crash that does not come": {`besideBystander(t); if first { inBackground() }`, "1 passed, 2 failed"},
		"goroutine left in a bubble": {
			`besideBystander(t); synctest.Test(t, func(t *testing.T) { go func() { select {} }(); t.Fatal("planted") })`,
			onlyCulprit,
		},
	} {
		t.Run(name, func(t *testing.T) {
			tests := crashingTests + "func TestCulprit(t *testing.T) {" + c.body + "}\nfunc TestLater(t *testing.T) {}\n"
			newModule(t, map[string]string{"a/a_test.go": tests})
			t.Setenv("XDG_CACHE_HOME", t.TempDir())
			g := gate{tiers: []tier{{name: "sample", lane: clusters, flags: "-parallel=2", packages: "./..."}}}
			var out strings.Builder
			err := g.run(t.Context(), options{}, &printer{to: &out})
			text := out.String()
			if !errors.Is(err, errFailed) || !strings.Contains(text, c.says) || strings.Contains(text, "did not run") {
				t.Errorf("got %v, want a failure with %q:\n%s", err, c.says, text)
			}
			if !strings.Contains(text, "\nFAIL a.TestCulprit") {
				t.Errorf("the summary does not name the culprit:\n%s", text)
			}
		})
	}
}
