package main

import (
	"strings"
	"testing"
)

// netip and pflag have no types for these errors.
func TestBadAddressesAreExplained(t *testing.T) {
	for flag, want := range map[string]string{
		"--cluster-cidr":      "must be a CIDR",
		"--masquerade-exempt": "must be a CIDR",
		"--node-ip":           "must be an IP address",
	} {
		err := newSettings().load([]string{"--mode", "standalone", flag, "10.0.0"}, nil)
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", flag, err, want)
		}
	}
}
