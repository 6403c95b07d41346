package agent

import (
	"os"
	"testing"

	"github.com/shepherd-project/shepherd/agent/runtime"
)

func TestOnlyNewNodesGetTheDefaultAppArmorProfile(t *testing.T) {
	hasRun := func(c *Config) error { return os.Mkdir(runtime.LogsDir(c.DataDir), 0o700) }
	for name, c := range map[string]struct {
		before func(*Config) error
		want   bool
	}{
		"a new node":                  {func(*Config) error { return nil }, true},
		"a node of the first release": {hasRun, false},
		"a node after a cleanup":      {(*Config).writeFormat, false},
	} {
		cfg := &Config{DataDir: t.TempDir()}
		if err := c.before(cfg); err != nil {
			t.Fatal(err)
		}
		for start := range 2 {
			if got, err := cfg.defaultAppArmor(); got != c.want || err != nil {
				t.Errorf("%s, start %d: %t, %v", name, start, got, err)
			}
			if err := cfg.writeFormat(); err != nil {
				t.Fatal(err)
			}
		}
	}
}
