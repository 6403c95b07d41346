package configfile

import (
	"strings"
	"testing"
)

// The YAML library has one type for both errors, and only its text tells them apart.
func TestAFileThatIsNoMappingIsExplained(t *testing.T) {
	for text, want := range map[string]string{"server\n": keyValue, "- a\n- b\n": keyValue, "a: 1\na: 2\n": `"a" already defined`} {
		if _, err := Parse(text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, want %s", text, err, want)
		}
	}
}
