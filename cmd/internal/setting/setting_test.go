package setting

import (
	"maps"
	"slices"
	"testing"

	"github.com/shepherd-project/shepherd/cmd/internal/layout"
)

func TestRulesNameRealSettings(t *testing.T) {
	names := slices.Collect(maps.Keys(fixed))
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
