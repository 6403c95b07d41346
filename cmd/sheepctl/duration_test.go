package main

import (
	"strings"
	"testing"

	"k8s.io/cli-runtime/pkg/genericiooptions"
)

func TestDrillDurations(t *testing.T) {
	flags := newDrillCommand(nil, genericiooptions.IOStreams{}).Flags()
	for _, name := range []string{"before", "after", "kill-timeout"} {
		if err := flags.Set(name, "1d 2 min"); err != nil || flags.Lookup(name).Value.String() != "24h2m0s" {
			t.Errorf("--%s is %s: %v", name, flags.Lookup(name).Value, err)
		}
		if err := flags.Set(name, "5"); err == nil || !strings.Contains(err.Error(), "with a unit") {
			t.Errorf("--%s 5: %v", name, err)
		}
	}
}
