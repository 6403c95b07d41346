package main

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/pflag"
)

// sampleSettings gives each setting a value of its own.
func sampleSettings(t *testing.T) (args []string) {
	newSettings().flags.VisitAll(func(f *pflag.Flag) {
		n := len(args) + 1
		if f.Value.Type() == "bool" {
			args = append(args, fmt.Sprintf("--%s=%v", f.Name, f.DefValue != "true"))
			return
		}
		for _, form := range []string{"%d", "%ds", "10.0.0.%d", "10.%d.0.0/16", "key=%d:NoSchedule"} {
			if value := fmt.Sprintf(form, n); assign(f, value) == nil {
				args = append(args, "--"+f.Name+"="+value)
				return
			}
		}
		t.Fatalf("--%s takes none of the sample values: add one", f.Name)
	})
	return args
}

// A line and its reverse have each pair of flags in both orders. Each line ends in a stray argument, so
// the command stops after it has read its flags.
func TestFlagOrderDoesNotMatter(t *testing.T) {
	for name, c := range map[string]struct {
		own   []string
		parse func(args []string) (s *settings, complaint string)
	}{
		"the daemon, cleanup, compact and recover": {nil, func(args []string) (*settings, string) {
			s := newSettings()
			return s, fmt.Sprint(s.load(args, nil))
		}},
		"check": {[]string{"--output=json"}, func(args []string) (*settings, string) {
			s := newSettings()
			var stderr strings.Builder
			checkHost(s, args, nil, io.Discard, &stderr)
			return s, stderr.String()
		}},
		"install": {[]string{"--dry-run", "--timeout=7m"}, func(args []string) (*settings, string) {
			var c installation
			err := c.parse(args)
			return c.settings, fmt.Sprint(err)
		}},
	} {
		parse := func(args []string) (values []string) {
			s, complaint := c.parse(slices.Concat(args, []string{"stray"}))
			if !strings.Contains(complaint, `unexpected argument "stray"`) {
				t.Fatalf("%s has not read all flags: %s", name, complaint)
			}
			s.flags.VisitAll(func(f *pflag.Flag) { values = append(values, f.Name+"="+f.Value.String()) })
			return values
		}
		args := append(sampleSettings(t), c.own...)
		forward := parse(args)
		slices.Reverse(args)
		for i, backward := range parse(args) {
			if backward != forward[i] {
				t.Errorf("%s has %s, but in the reverse order %s", name, forward[i], backward)
			}
		}
	}
}
