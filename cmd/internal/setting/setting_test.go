package setting

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/shepherd-project/shepherd/cmd/internal/layout"
)

func TestRulesNameRealSettings(t *testing.T) {
	names := slices.AppendSeq(slices.Collect(maps.Keys(fixed)), maps.Keys(scopes))
	for _, r := range requirements {
		names = append(append(names, r.names...), r.other)
	}
	for _, name := range names {
		if _, known := table()[name]; !known {
			t.Errorf("there is no setting %s", name)
		}
	}
}

func TestSpellingsOfADefault(t *testing.T) {
	for name, text := range map[string]string{
		"event-ttl": "60 min", "rebalance": "yes", "max-pods": "0110", "max-state-bytes": "0Mi", "data-dir": "/var/lib/shepherd/",
		"service-cidr": " 10.43.0.0/16", "tls-san": ", ", "node-taints": "", "dns-zone": "", "load-balancer-range": "", "node-ip": "",
	} {
		if got, want := Value(layout.Settings{name: {text}}, name), Value(nil, name); got != want {
			t.Errorf("%s: %q gives %q, but the default is %q", name, text, got, want)
		}
	}
}

func TestMask(t *testing.T) {
	for _, c := range [][3]string{
		{"backup-passphrase", "horse", "(hidden)"},
		{"backup-passphrase-file", "/etc/a@b", "/etc/a@b"},
		{"token-ttl", "1h", "1h"},
		{"oidc-issuer-url", "https://me:horse@example.com/a?key=horse", "https://(hidden)@example.com/a?(hidden)"},
		{"insecure-registries", "a,me:horse@b", "a,(hidden)@b"},
	} {
		if got := Mask(c[0], c[1]); got != c[2] {
			t.Errorf("%s: got %s, want %s", c[0], got, c[2])
		}
	}
}

// `sheepctl doctor` compares the Shared settings, so a server that joins must get them.
func TestNewServerInheritsWhatServersShare(t *testing.T) {
	first := layout.Settings{}
	for name := range table() {
		first[name] = []string{"x"}
	}
	server := Inherited(first, layout.Server)
	for name := range first {
		needsFiles := strings.HasPrefix(name, "backup-") || strings.HasPrefix(name, "audit-log")
		want := Shared(name) && !needsFiles || name == "tls-san" || name == "dns-domain"
		if got := server[name] != nil; got != want {
			t.Errorf("%s: inherited is %t", name, got)
		}
	}
	if server["holder-grace"] == nil || server["disable-early-failover"] == nil || server["advertise"] != nil {
		t.Errorf("a server inherits %v", server.Keys())
	}
	want := []string{"cluster-cidr", "dns-domain", "external-ips", "service-cidr"}
	if got := Inherited(first, layout.Agent).Keys(); !slices.Equal(got, want) {
		t.Errorf("a worker inherits %v, want %v", got, want)
	}
}
