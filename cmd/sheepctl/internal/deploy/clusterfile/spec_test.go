package clusterfile

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/remote"
	_ "github.com/shepherd-project/shepherd/scripts/testenv"
)

// read describes the machines of a cluster file, or the error.
func read(t *testing.T, text string) string {
	path := filepath.Join(t.TempDir(), "cluster.yaml")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	var s Spec
	if err := s.Load(path); err != nil {
		return err.Error()
	}
	hosts, err := s.ListedHosts()
	if err != nil {
		return err.Error()
	}
	described := ""
	for _, h := range hosts {
		described += fmt.Sprintln(h.Target, h.Wanted)
	}
	return described
}

func TestClusterFileAsPeopleSaveIt(t *testing.T) {
	const file = "servers: [no, \"me@b:2222\"]\nworkers: no\nssh-user: 007\nsettings:\n  x: 1.10\nworker-settings:\n  y: {rack: 010}\nhost-settings:\n  b:2222:\n    x: off\n"
	const want = "{007 no } map[agent:map[x:[1.10] y:[rack=010]] server:map[x:[1.10]]]\n{me b 2222} map[server:map[x:[off]]]\n"
	for name, text := range map[string]string{
		"plain":              file,
		"BOM and CRLF":       "\ufeff" + strings.ReplaceAll(file, "\n", " \r\n"),
		"UTF-16":             "\xff\xfe" + strings.Join(strings.Split(file, ""), "\x00") + "\x00",
		"indented":           "  " + strings.ReplaceAll(file, "\n", "\n  "),
		"first key indented": " " + file,
		"two documents":      "---\n" + strings.Replace(file, "workers", "---\nworkers", 1),
		"commas":             strings.Replace(file, `[no, "me@b:2222"]`, "no, ssh://me@b:2222,", 1),
		"block list":         strings.Replace(file, `[no, "me@b:2222"]`, "\n- no # first\n- me@b:2222\n-", 1),
	} {
		if got := read(t, text); got != want {
			t.Errorf("%s: got %s", name, got)
		}
	}
}

var badFiles = map[string]string{
	"":                                       "names no servers",
	"server: a":                              "server: unknown key",
	"servers:\n\t- a":                        "line 2",
	"servers: a\nservers: b":                 "already defined",
	"machines: [a, b, A]":                    "machines: A is listed twice",
	"machines: a\nworkers: a":                "workers: a is listed twice",
	"machines: a\nservers: b":                "both machines and servers",
	"machines: ','":                          "no servers",
	"servers: a b":                           "with commas",
	"servers: [a, A]":                        "listed twice",
	"servers: [{host: a}]":                   "host-settings",
	"servers: a:9876":                        "port of SSH",
	"servers: 10.0.0.256":                    "IPv4",
	"servers: --workers":                     "with a host name",
	"servers: $HOST":                         "DNS name",
	"servers: $USER@a":                       "user name",
	"servers: a\nssh-key: [x, y]":            "one value",
	"servers: a\nsettings: x":                "KEY: VALUE",
	"servers: a\nsettings: {--name: x}":      "without the leading --",
	"servers: a\nsettings: {join: b}":        "set automatically",
	"servers: a\nhost-settings: {b: {x: 1}}": "not among",
	"servers: a\nhost-settings: {a: {x: 1}}\n---\nhost-settings: {a: {x: 2}}": "earlier YAML document",
}

func TestBadClusterFiles(t *testing.T) {
	for text, want := range badFiles {
		if got := read(t, text); !strings.Contains(got, want) {
			t.Errorf("%q: got %q, want %q", text, got, want)
		}
	}
}

// ssh may put host and user into a ProxyCommand, so they must be plain words.
func FuzzTargetsArePlainWords(f *testing.F) {
	for text := range badFiles {
		f.Add(text)
	}
	f.Add(`servers: ["u@[fd00::1]:22", a.example]`)
	f.Fuzz(func(t *testing.T, text string) {
		var s Spec
		if s.Parse(text, ".") != nil {
			return
		}
		hosts, _ := s.ListedHosts() // none after an error
		for _, h := range hosts {
			word := h.User + h.Destination + h.Port
			if remote.Quote(word) != word || h.Destination[0] == '-' {
				t.Errorf("%q names %q", text, h.Target)
			}
		}
	})
}

func TestMachinesInClusterFile(t *testing.T) {
	got := read(t, "machines: [a]\nserver-settings: {x: 1}\nworker-settings: {y: 2}")
	if want := "{ a } map[agent:map[y:[2]] server:map[x:[1]]]\n"; got != want {
		t.Errorf("got %s", got)
	}
}
