package main

import (
	"context"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// tree is a set of files. In its text, each begins with a line "-- PATH".
type tree string

func (files tree) write(t *testing.T, dir string) {
	t.Helper()
	for _, file := range strings.Split(string(files), "\n-- ")[1:] {
		name, text, _ := strings.Cut(file, "\n")
		path := filepath.Join(dir, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(text), 0o700)); err != nil {
			t.Fatal(err)
		}
	}
}

// edit replaces a text in a tree. The guard must then report want, or pass if want is empty.
type edit struct{ old, new, want string }

func (files tree) with(t *testing.T, e edit) tree {
	t.Helper()
	if !strings.Contains(string(files), e.old) {
		t.Fatalf("the files do not contain %q", e.old)
	}
	return tree(strings.Replace(string(files), e.old, e.new, 1))
}

func (e edit) expect(t *testing.T, err error) {
	t.Helper()
	if (err != nil) != (e.want != "") || err != nil && !strings.Contains(err.Error(), e.want) {
		t.Errorf("%q to %q: got %v, want %q", e.old, e.new, err, e.want)
	}
}

// recordSource records a module as released, and returns its guard.
func recordSource(t *testing.T, release tree) guard {
	t.Helper()
	g := guard{source: t.TempDir(), lists: t.TempDir(), record: true, programs: func(_, _ set) error { return nil }}
	tree("\n-- names.txt\n\n-- go-api.txt\n").write(t, g.lists)
	(release + "\n-- go.mod\nmodule example.com/m\ngo 1.26\n").write(t, g.source)
	if err := g.run(); err != nil {
		t.Fatal(err)
	}
	return g
}

// checkEdits runs the guard on each edit of files.
func checkEdits(t *testing.T, g guard, files tree, edits []edit) {
	t.Helper()
	recorded, err := g.read("names.txt")
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range edits {
		files.with(t, e).write(t, g.source)
		g.record = e.want != "" // recording must not hide a removal
		e.expect(t, g.run())
	}
	if now, err := g.read("names.txt"); err != nil || !maps.Equal(now, recorded) {
		t.Errorf("the list has changed: %v, %v", now, err)
	}
}

const release tree = `
-- api/api.go
package api

import "net/http"

const Ratio, Level = 0.25, 1

type Config struct{ Port int; inner }
type inner struct{ Promoted bool }
type Store interface{ Get() }
type status struct{ Leader, Term string "json:\",omitempty\"" }

func (*Config) Validate() error { return nil }
func First[T any](all []T) T { return all[0] }
func Serve(mux *http.ServeMux) { mux.Handle("GET /status", nil); count("reads_total") }
func count(name string) { println("shepherd_api_" + name) }
`

func TestRemovalsFailAndAdditionsPass(t *testing.T) {
	t.Parallel()
	checkEdits(t, recordSource(t, release), release, []edit{
		{"Port int", "Port, Added int", ""},
		{"type status", "type renamed", ""},
		{"0.25, 1", "0.25, 2", ""},
		{"0.25, 1", "0.25, 0", "Level: value changed"},
		{"0.25, 1", "0.5, 1", "Ratio: value changed"},
		{"Validate", "Check", "Validate: removed"},
		{"Promoted", "promoted", "Promoted: removed"},
		{"all []T", "all []T, n int", "First: changed"},
		{"Get()", "Get(); Put()", "Store.Put: added"},
		{"Port int", "Port int; hosts []string", "comparable"},
		{"Leader, ", "", "json api.status Leader: removed"},
		{"GET /status", "POST /status", "route server GET /status: removed"},
		{"reads_total", "gets_total", "metric shepherd_api_reads_total: removed"},
	})
}

const (
	beforeMove tree = `
-- api/api.go
package api

type Kind struct{ Name string "json:\"name\""; Scope Scope; inner }
type inner struct{ Promoted bool }
type Scope int
type Set[T comparable] map[T]bool
type Port struct{ Number int }

const Cluster Scope = 1

func (*Kind) Validate() error { return nil }
func (Set[T]) Has(T) bool { return false }
func (Port) Close() {}
func Find(string) *Kind { return nil }

-- server/server.go
package server

import "example.com/m/api"

func Serve(*api.Kind, api.Port) {}
`
	afterMove tree = `
-- api/api.go
package api

import ("example.com/m/api/internal/kinds"; "example.com/m/port")

type Kind = kinds.Definition
type Scope = kinds.Scope
type Set[T comparable] = kinds.Set[T]
type Port = port.Port

const Cluster = kinds.Cluster

func Find(string) *kinds.Definition { return nil }

-- api/internal/kinds/kinds.go
package kinds

type Definition struct{ Name string "json:\"name\""; Scope Scope; inner }
type inner struct{ Promoted bool }
type Scope int
type Set[T comparable] map[T]bool

const Cluster Scope = 1

func (*Definition) Validate() error { return nil }
func (Set[T]) Has(T) bool { return false }

-- port/port.go
package port

type Port struct{ Number int }

func (Port) Close() {}
`
)

func TestTypesMoveBehindAliases(t *testing.T) {
	t.Parallel()
	edits := []edit{
		{"Scope Scope;", "Scope, Added Scope;", ""},
		{"Validate", "Check", "Validate: removed"},
		{"Scope Scope;", "", "Kind.Scope: removed"},
		{"Promoted", "promoted", "Promoted: removed"},
		{"Has(T)", "Has(T, int)", "Has: changed"},
		{"Close", "Shut", "Close: removed"},
		{"type Set[T comparable] =", "type Other[T comparable] =", "Set: removed"},
	}
	g := recordSource(t, beforeMove)
	checkEdits(t, g, afterMove, edits)

	// The same holds after the aliases were released.
	afterMove.write(t, g.source)
	if err := g.run(); err != nil {
		t.Fatal(err)
	}
	checkEdits(t, g, afterMove, edits[:3])
}

func TestJSONTypesAreKept(t *testing.T) {
	t.Parallel()
	const release tree = `
-- api/api.go
package api

type Role int
type status struct {
	Term  uint64 "json:\"term\""
	Peers []string
	Key   []byte
	Role  Role
	Next  *status
	Extra any
	Info
}
type Info struct{ Version string }

func (Role) MarshalText() ([]byte, error) { return nil, nil }
`
	checkEdits(t, recordSource(t, release), release, []edit{
		{"uint64", "*int64", ""},
		{"Role  Role", "Role  string", ""},
		{"Extra any", "Extra int", ""},
		{"	Info\n", "	Version string\n", ""},
		{"	Info\n", "", "json api.status Version: removed"},
		{"	Info\n", "	Info `json:\"info\"`\n", "json api.status Version: removed"},
		{"uint64", "string", "term is integer: changed to string"},
		{"uint64", "float64", "term is integer: changed to number"},
		{`term\"`, `term,string\"`, "changed to quoted integer"},
		{"[]string", "map[string]string", "Peers is array of string: changed to map of string"},
		{"Key   []byte", "Key   []int", "Key is base64: changed"},
		{"Role  Role", "Role  int", "Role is string: changed to integer"},
	})
}

func TestMetricLabelsAreKept(t *testing.T) {
	t.Parallel()
	const release tree = `
-- prometheus/prometheus.go
package prometheus

type CounterOpts struct{ Namespace, Name string; ConstLabels map[string]string }

func NewCounterVec(CounterOpts, []string) int { return 0 }
func NewDesc(name, help string, labels []string, constant map[string]string) int { return 0 }

-- api/api.go
package api

import "example.com/m/prometheus"

var common = []string{"verb"}

func counter(name string, labels ...string) {
	prometheus.NewCounterVec(prometheus.CounterOpts{Namespace: "shepherd", Name: name}, append(common, labels...))
}

func init() {
	counter("reads_total", "code", "flow")
	counter("writes_total", "code")
	prometheus.NewDesc("shepherd_up", "Help.", nil, map[string]string{"zone": "a"})
	prometheus.NewDesc("probes_total", "Help.", nil, nil)
	println("shepherd_drops_total{pod=%q,direction=%q} %d", "namespace=%q,image=%q")
}
`
	checkEdits(t, recordSource(t, release), release, []edit{
		{`"writes_total", "code"`, `"writes_total", "added", "code"`, ""},
		{`"writes_total", "code"`, `"writes_total"`, "label shepherd_writes_total code: removed"},
		{`"verb"`, `"method"`, "label shepherd_reads_total verb: removed"},
		{"probes_total", "checks_total", "metric probes_total: removed"},
		{`"zone"`, `"region"`, "label shepherd_up zone: removed"},
		{",direction=%q", "", "label shepherd_drops_total direction: removed"},
		{"image=", "tag=", "label * image: removed"},
	})
}

// standIns have the help formats of pflag and kubectl.
const standIns tree = `
-- shepherd
#!/bin/sh
[ "$1" = --no-such-flag ] && exit 2
echo 'Settings:
      --addr string   address to listen on (default
                      ":9876")
      --name string   name (default: the host name)
      --log-json      log as JSON
  --timeout 5m        how long to wait
'
-- sheepctl
#!/bin/sh
echo "Options:
    -r, --rounds=1:
	Number of rounds

    --cache-dir='$HOME/cache':
	Cache directory
"
`

// This test is not parallel: a process that starts while a script is written makes that script busy.
func TestDefaultsAndExitCodesAreKept(t *testing.T) {
	scan := func(files tree) set {
		p := programs{context.Background(), t.TempDir(), t.TempDir(), set{}, set{}}
		files.write(t, p.bin)
		if err := errors.Join(p.daemon(), p.client("sheepctl"), p.exitCodes("", usageErrors)); err != nil {
			t.Fatal(err)
		}
		return p.found
	}
	released := scan(standIns)
	for _, e := range []edit{
		{"address to listen on (default\n", "other words\n      (default\n", ""},
		{"the host name", "that of the host", ""},
		{":9876", ":9000", `default shepherd --addr is ":9876": changed to ":9000"`},
		{"as JSON", "as JSON (default true)", "default shepherd --log-json is zero: changed to true"},
		{"timeout 5m", "timeout 1m", "default shepherd --timeout is 5m: changed to 1m"},
		{"rounds=1", "rounds=3", "default sheepctl --rounds is 1: changed to 3"},
		{"exit 2", "exit 1", "exit shepherd --no-such-flag is 2: changed to 1"},
	} {
		var err error
		for _, line := range missing(released, scan(standIns.with(t, e))) {
			err = errors.Join(err, errors.New(line))
		}
		e.expect(t, err)
	}
}
