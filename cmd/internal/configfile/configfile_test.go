package configfile

import (
	"strings"
	"testing"
)

// FuzzParse checks that nothing before a key makes the parser drop it silently.
func FuzzParse(f *testing.F) {
	for _, seed := range []string{" a: 1", "a: 1\n---", "a: &x [*x]", "a: &x {b: *x}", "a: {<<: {b: 1}}\n...", "{a: 1}"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if values, err := Parse(text + "\nlast: 010\n"); err == nil && strings.Join(values["last"].Items, "") != "010" {
			t.Errorf("%q: %v", text, values)
		}
	})
}
