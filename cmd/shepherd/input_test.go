package main

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/spf13/pflag"

	"github.com/shepherd-project/shepherd/cluster/join"
)

// loadInput loads the settings of a new server, with file as the configuration.
func loadInput(t *testing.T, file string, args, environ []string) (*settings, error) {
	s := newSettings()
	s.Mode, s.Addr, s.DataDir, s.Name, s.NodeName = modeServer, "127.0.0.1:9876", t.TempDir(), "a", "a"
	return s, s.load(append([]string{"--config", configFile(t, file)}, args...), environ)
}

func TestInputIsReadAlikeEverywhere(t *testing.T) {
	cases := [][3]string{
		{"join", "https://a:1/, b ,10.0.0.3; fd00::1,", "[a:1,b:9876,10.0.0.3:9876,[fd00::1]:9876]"},
		{"tls-san", "A.example., 10.0.0.50, name:9876 https://[fd00::1]:1,*.b,IP:10.0.0.1", "[a.example,10.0.0.50,name,fd00::1,*.b,10.0.0.1]"},
		{"addr", "127.0.0.2", "127.0.0.2:9876"}, {"advertise", "https://a", "a:9876"}, {"mode", "Server\r", "server"},
		{"event-ttl", "1d", "24h0m0s"}, {"max-state-bytes", "2Gi", "2147483648"}, {"max-pods", "010", "10"}, {"log-json", "yes", "true"},
		{"node-labels", " v = 1.10, ", "[v=1.10]"}, {"node-labels", "", "[]"}, {"node-taints", "a:NoSchedule, b=c:NoExecute", "a:NoSchedule,b=c:NoExecute"},
		{"dns-zone", "corp=10.0.0.1, 10.0.0.2, lab=10.0.0.3", "corp=10.0.0.1,10.0.0.2,lab=10.0.0.3"},
		{"masquerade-exempt", "10.0.0.0/8, 172.16.0.0/12", "[10.0.0.0/8,172.16.0.0/12]"}, {"cluster-cidr", "10.9.0.0/16 ", "10.9.0.0/16"},
		{"insecure-registries", "http://a:5000/, b", "[a:5000,b]"}, {"local-addr", "localhost", "127.0.0.1:9875"},
	}
	for _, c := range cases {
		name, text, want := c[0], c[1], c[2]
		var mode []string
		if name == "insecure-registries" || name == "local-addr" {
			mode = []string{"--mode=agent"}
		}
		check := func(s *settings, err error) {
			t.Helper()
			if got := s.flags.Lookup(name).Value.String(); err != nil || got != want {
				t.Errorf("%s %q: got %s, %v; want %s", name, text, got, err, want)
			}
		}
		check(loadInput(t, "", append(mode, "--"+name+"="+text), nil))
		check(loadInput(t, "", mode, []string{envName(name) + "=" + text}))
		check(loadInput(t, name+": "+strconv.Quote(text), mode, nil))
	}
}

// A setting of a new type needs a decision in assign.
func TestInputHasAParserForEveryType(t *testing.T) {
	known := strings.Fields("bool duration int int32 int64 uint64 float64 string stringSlice stringToString ipNetSlice taints dnsZones ranges ipPair")
	newSettings().flags.VisitAll(func(f *pflag.Flag) {
		if kind := f.Value.Type(); !slices.Contains(known, kind) && kind != "" { // TextVar has no name
			t.Errorf("--%s has the type %q", f.Name, kind)
		}
	})
}

func TestInputFilesLoseNothing(t *testing.T) {
	const labels = "node-labels: {a: 1.10, b: 010, c: no}\n"
	for _, file := range []string{
		" max-pods: 7\n" + labels,
		"  node-labels:\n    a: 1.10\n    b: 010\n    c: no\nmax-pods: 7",
		"---\n---\nmax-pods: 7\n---\n" + labels + "---\n",
		"\ufeff# caf\xe9\r\nmax-pods:\t7\t\r\n\t\r\n" + labels,
		"\xff\xfe" + strings.Join(strings.Split("max-pods: 7\r\n"+labels, ""), "\x00") + "\x00",
		"max-pods: 7.0\ndns-zone: []\njoin:\nnode-taints: {}\nnode-labels:\n- a: 1.10\n- b=010, c=no",
		"snapshots-kept: &n 7\nmax-pods: *n\ndns-zone: {corp: [10.0.0.1, 10.0.0.2]}\nnode-labels: {<<: {a: 1.10}, b: 010, c: no}",
		"{\n\t\"max-pods\": 7,\n\t\"node-labels\": {\"a\": 1.10, \"b\": \"010\", \"c\": \"no\"}\n}",
	} {
		s, err := loadInput(t, file, nil, nil)
		if l := s.agent.Labels; err != nil || s.agent.MaxPods != 7 || l["a"]+" "+l["b"]+" "+l["c"] != "1.10 010 no" {
			t.Errorf("%q: %d pods, %v, %v", file, s.agent.MaxPods, l, err)
		}
	}
}

func TestInputIsRefusedBeforeAnythingIsCreated(t *testing.T) {
	secret := strings.Repeat("A", 43)
	token := "shp1.agent." + secret + ".0123456789ab." + secret
	for _, c := range []struct{ args, file, want string }{
		{"server", "", "shepherd --mode server"},
		{"--token " + token, "", "--token-file FILE"},
		{"", "token: " + token, "token-file FILE"},
		{"--mode agent --join 127.0.0.1:1 --token-file " + token, "", "not the token itself"},
		{"--mode server --join 127.0.0.1:1 --token-file /nowhere", "", "/nowhere"},
		{"--join 127.0.0.1:1 " + token, "", "unexpected argument"},
		{token, "", "no command"},
		{"chekc", "", "did you mean shepherd check?"},
		{"--join a, b", "", "in quotes"},
		{"--bootstrap false", "", "--NAME=false"},
		{"--tls-san 10.0.0.0/24", "", "prefix length"},
		{"", "join:\n\t- a", "line 2: it is indented with a tab"},
		{"", "name: a\nmax-pods=1", "line 2: each line must be KEY: VALUE"},
		{"", "name: a\n max-pods: 1", "indented alike"},
		{"", "name: a\n---\nname: b", "line 3: name has another value"},
		{"", "audit-log: “/a”", "typographic quotes"},
		{"", "tls-san: [*.example.com]", "in quotes"},
	} {
		var out strings.Builder
		dir := filepath.Join(t.TempDir(), "data")
		code := run(append(strings.Fields(c.args), "--addr=127.0.0.1:2", "--data-dir", dir, "--config", configFile(t, c.file)), nil, &out, &out)
		if _, err := os.Stat(dir); code == 0 || err == nil || !strings.Contains(out.String(), c.want) || strings.Contains(out.String(), secret) {
			t.Errorf("%s %q: exit %d, directory: %v\n%s", c.args, c.file, code, err, &out)
		}
	}
}

func TestInputOfAnExistingServerStillStartsIt(t *testing.T) {
	dir := t.TempDir()
	home, err := join.OpenHome(dir)
	if err == nil {
		err = errors.Join(home.Begin("8", "127.0.0.1:9876", time.Now()), home.Close())
	}
	if err != nil {
		t.Fatal(err)
	}
	s, err := loadInput(t, "name: 010\nnode-name: 010\ntls-san: [10.0.0.0/24, a]", []string{"--data-dir", dir}, nil)
	if err != nil || s.Name != "8" || s.NodeName != "010" || len(s.TLSSAN) != 1 || len(s.warnings) != 3 || !strings.Contains(s.warnings[2].String(), "node-name: has no effect on a server") {
		t.Errorf("%q, %q, %q, warnings %q, %v", s.Name, s.NodeName, s.TLSSAN, s.warnings, err)
	}
	s = newSettings()
	s.DataDir = dir // the default
	err = s.load(append([]string{"--config", configFile(t, " bootstrap: true\ndata-dir: "+t.TempDir())}, minimal...), nil)
	if err == nil || !strings.Contains(err.Error(), "data is in "+dir) {
		t.Errorf("a data-dir that was dropped before would begin a second cluster: %v", err)
	}
}

func TestDroppedRunDirWaitsForRunningPods(t *testing.T) {
	data, before, named := t.TempDir(), t.TempDir(), t.TempDir()
	want := func(indent, dir string) {
		t.Helper()
		s := newSettings()
		s.RunDir = before // the default
		err := s.loadFile(configFile(t, indent+"data-dir: "+data+"\nrun-dir: "+named))
		if err != nil || s.RunDir != dir {
			t.Errorf("run-dir %s, want %s: %v", s.RunDir, dir, err)
		}
	}
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	pod := filepath.Join(before, "pods", "uid")
	must(os.MkdirAll(pod, 0o700))
	want(" ", named) // this agent is new: the pod is another one's
	must(os.MkdirAll(filepath.Join(data, agentDir), 0o700))
	must(os.WriteFile(filepath.Join(data, agentDir, "agent.json"), []byte(`{"node":"a"}`), 0o600))
	want(" ", before)
	want("", named)
	must(os.Remove(pod))
	want(" ", named)
}
