package main

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func TestSettingsWithoutEffect(t *testing.T) {
	for _, c := range []struct{ args, env, file, want string }{
		{args: "--max-pods 5", want: "--max-pods: has no effect on a server; give it to the agents (--mode agent, /etc/shepherd/agent.yaml, or worker-settings"},
		{args: "--mode agent", env: "SHEPHERD_LOAD_BALANCER_RANGE=10.0.0.0/28", want: "SHEPHERD_LOAD_BALANCER_RANGE: has no effect on an agent; give it to the servers"},
		{args: "--mode agent --advertise 10.0.0.1", want: "or use node-ip here"},
		{args: "--mode agent --cluster-cidr 10.9.0.0/16", want: "--cluster-cidr: has no effect on an agent"},
		{file: "backup-dir: /b", want: "config.yaml: backup-dir: has no effect without backup-interval"},
		{file: "audit-log-keep: 3", want: "without audit-log"},
		{args: "--rebalance=no", file: "rebalance-delay: 1h", want: "while rebalance is false"},
		{env: "SHEPHERD_MAX_POD=5", want: "did you mean SHEPHERD_MAX_PODS?"},
		{args: "--mode standalone --token-file /t", want: "--token-file: has no effect in standalone mode"},
		{args: "--mode standalone --max-pods 5 --load-balancer-range 10.0.0.0/28", env: "SHEPHERD_SERVICE_HOST=a SHEPHERD_PORT=1 SHEPHERD_NO_RESTART=1"},
		{args: "--external-ips --backup-dir /b --backup-no-encryption", env: "SHEPHERD_BACKUP_INTERVAL=1h"},
		{args: "--mode agent --external-ips --allow-faults=false --log-json"},
	} {
		s := newSettings()
		s.Addr, s.Name, s.NodeName, s.DataDir = "127.0.0.1:9876", "a", "a", t.TempDir()
		if err := s.load(append([]string{"--mode", "server", "--config", configFile(t, c.file)}, strings.Fields(c.args)...), strings.Fields(c.env)); err != nil {
			t.Fatal(err)
		}
		if got := fmt.Sprint(s.warnings); !strings.Contains(got, c.want) || len(s.warnings) != min(len(c.want), 1) {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}

func TestSharedValuesLeaveOutWhatBelongsToAMachine(t *testing.T) {
	values := func(args ...string) map[string]string {
		s := newSettings()
		if err := s.load(append(slices.Clone(minimal), args...), nil); err != nil {
			t.Fatal(err)
		}
		return s.sharedValues()
	}
	a := values("--audit-log=/a", "--event-ttl=60m")
	for name, value := range values("--audit-log=/b", "--name=b", "--addr=127.0.0.2", "--data-dir=/b", "--bootstrap", "--max-pods=5", "--eviction-grace=5s") {
		if (value != a[name]) != (name == "eviction-grace") {
			t.Errorf("%s: %q and %q", name, a[name], value)
		}
	}
	if a["eviction-grace"] != "1m0s" || a["max-state-bytes"] != "0" {
		t.Errorf("defaults: %v", a)
	}
}

// The check shows the parts of a warning apart, whatever separators their texts have.
func TestWarningsKeepTheirParts(t *testing.T) {
	s := newSettings()
	s.advise("name", "a: b; c", "d; e")
	s.warn("addr", "%s; g", "f")
	want := []settingWarning{{"--name", "a: b; c", "d; e"}, {"--addr", "f; g", ""}}
	if !slices.Equal(s.warnings, want) || fmt.Sprint(s.warnings) != "[--name: a: b; c; d; e --addr: f; g]" {
		t.Errorf("got %#v", s.warnings)
	}
}

// Without a remedy of its own, the check would advise to change or remove the setting.
func TestWarningsStateTheirRemedy(t *testing.T) {
	s := newSettings()
	if err := s.load(append(slices.Clone(minimal), "--audit-log-keep", "3"), nil); err != nil {
		t.Fatal(err)
	}
	if want := (settingWarning{"--audit-log-keep", "has no effect without audit-log", "set that too"}); !slices.Contains(s.warnings, want) {
		t.Errorf("got %#v, want %#v", s.warnings, want)
	}

	s = newSettings()
	s.backups.PassphraseFile = filepath.Join(t.TempDir(), "passphrase")
	if err := os.WriteFile(s.backups.PassphraseFile, []byte("binary\x01\x80 passphrase bytes"), 0o600); err != nil {
		t.Fatal(err)
	}
	s.notePassphrase()
	if len(s.warnings) != 1 || !strings.HasPrefix(s.warnings[0].remedy, "do not edit the file") {
		t.Errorf("got %#v", s.warnings)
	}
}
