// Package lifecycle installs, upgrades and removes Shepherd as an operator does. Its machines
// are namespaces with a root file system, systemd and sshd of their own. It holds only tests,
// and needs root.
package lifecycle

import (
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"testing"

	"github.com/shepherd-project/shepherd/scripts/testenv"
)

var keep = flag.String("lifecycle.work", "", "keep the builds in this directory, and reuse those that it has")

// work has the builds. Machines see it as /builds.
var work string

func TestMain(m *testing.M) {
	flag.Parse()
	if work = *keep; work == "" {
		var err error
		if work, err = os.MkdirTemp("", "shepherd-lifecycle-"); err != nil {
			panic(err)
		}
		defer os.RemoveAll(work)
	}
	m.Run()
}

// recipes make a file or directory $OUT, from the top of the repository.
var recipes = map[string]string{
	"base": `chmod 755 "$WORK"; ln -s "$FETCHED" "$OUT"`,
	"web.tar": `go build -ldflags='-s -w' -o "$WORK/web" ./scripts/internal/webapp
		go run ./scripts/tools/mkimage -o "$OUT" -ref test/web:1 "$WORK/web"`,
	// The image of the README's quick start.
	"demo.tar":  `make image DIST="$WORK/demo"; mv "$WORK/demo/web.tar" "$OUT"`,
	"demo2.tar": `go run ./scripts/tools/mkimage -o "$OUT" -ref demo/web:2 "$WORK"/demo/*/web`, // after demo.tar
	// A build that is ready, and fails each page.
	"demo3.tar": `mkdir -p "$WORK/bad"; go build -ldflags='-s -w -X main.builtFault=fail' -o "$WORK/bad/web" ./scripts/internal/webapp
		go run ./scripts/tools/mkimage -o "$OUT" -ref demo/web:3 "$WORK/bad/web"`,
	"candidate": `make dist TARGETS=$TARGET VERSION=v9.0.0-rc.1 DIST="$OUT"`,
	"dist":      `make dist TARGETS=$TARGET VERSION=v9.0.0 DIST="$OUT"; cd "$OUT"; sha256sum -c SHA256SUMS`,
	"new":       `mkdir "$OUT"; tar -xzf "$WORK"/dist/*.tar.gz --strip-components=1 -C "$OUT"`,
	"next":      `make build VERSION=v9.0.1 BIN="$OUT/bin"`,
	"scope":     `go build -o "$OUT" ./agent/runtime/systemd/testdata/scope`,
	"rows.tar": `go build -ldflags='-s -w' -o "$WORK/rows" ./scripts/tests/lifecycle/testdata/rows
		go run ./scripts/tools/mkimage -o "$OUT" -ref test/rows:1 "$WORK/rows"`,
	"apiclient.tar": `go build -ldflags='-s -w' -o "$WORK/apiclient" ./scripts/tests/lifecycle/testdata/apiclient
		go run ./scripts/tools/mkimage -o "$OUT" -ref test/apiclient:1 "$WORK/apiclient"`,
	"rows2.tar": `go run ./scripts/tools/mkimage -o "$OUT" -ref test/rows:2 "$WORK/rows"`, // after rows.tar
	// The client of the databases with three members.
	"writer.tar": `go build -C scripts/internal/writer -ldflags='-s -w' -o "$WORK/writer" .
		go run ./scripts/tools/mkimage -o "$OUT" -ref test/writer:1 "$WORK/writer"`,
	// The last release, and the same source as a later version.
	"previous":       earlier("programs " + lastRelease + " v0.11.0"),
	"previous-again": earlier("programs " + lastRelease + " v0.11.1"),
	// The guards go by the version, so the same source stands for a release that is no longer supported.
	"too-old":     earlier("packages " + lastRelease + " v0.10.0"),
	"first-moves": earlier("programs " + firstMoves + " v0.8.0"),
	"strict-ca":   earlier("programs " + strictCA + " v0.10.0"),
}

// lastRelease is the commit of the build "previous".
const lastRelease = "42360354"

// firstMoves is the commit of the release whose moves left no labels. It only writes the data for a test.
const firstMoves = "9d53dcef"

// strictCA is the commit of the last release whose CA cannot sign another one. It only creates a cluster for a test.
const strictCA = "73b41a87"

// earlier returns a recipe that copies a build of scripts/earlier.
func earlier(arguments string) string {
	return `built=$(scripts/earlier ` + arguments + `); cp -r "$built" "$OUT"`
}

var building sync.Mutex

// need runs recipes, each at most once. A name without a recipe is a program of scripts/setup.
func need(t *testing.T, names ...string) {
	t.Helper()
	testenv.Long(t)
	testenv.Program(t, "git")
	building.Lock()
	defer building.Unlock()
	for _, name := range names {
		path := filepath.Join(work, name)
		if _, err := os.Stat(path); err == nil {
			continue
		}
		recipe, fetched := recipes[name], ""
		switch {
		case name == "base":
			fetched = testenv.Fetched(t, "hosts/root")
		case recipe == "":
			recipe, fetched = `cp -rH "$FETCHED" "$OUT"`, testenv.Fetched(t, name)
		}
		cmd := exec.Command("sh", "-ec", "umask 022; "+recipe)
		cmd.Dir, cmd.Env = "../../..", append(os.Environ(), "CGO_ENABLED=0", "GOGC=400", "MAKEFLAGS=", "WORK="+work, "OUT="+path, "FETCHED="+fetched, "TARGET=linux/"+runtime.GOARCH)
		cmd.Env = append(cmd.Env, "GOFLAGS=-v "+os.Getenv("GOFLAGS")) // Go names each package that it compiles
		out := &buildOutput{report: func(latest []byte) { t.Logf("building %s: %s", name, latest) }}
		cmd.Stdout = out
		cmd.Stderr = out
		if err := cmd.Run(); err != nil {
			t.Errorf("build %s: %v\n%s", name, err, out.all)
			must(t, os.RemoveAll(path))
			t.FailNow()
		}
		t.Logf("built %s in %v of CPU time", name, cmd.ProcessState.UserTime()+cmd.ProcessState.SystemTime())
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func await(t *testing.T, state func() error) {
	t.Helper()
	testenv.Eventually(t, "the machines", state)
}

// inOrder fails unless the text has all parts, in this order.
func inOrder(text string, parts ...string) error {
	rest, found := text, false
	for _, part := range parts {
		if _, rest, found = strings.Cut(rest, part); !found {
			return fmt.Errorf("%q is missing or too early in:\n%s", part, text)
		}
	}
	return nil
}
