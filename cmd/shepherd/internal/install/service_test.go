package install

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
)

func TestDropBootstrap(t *testing.T) {
	const line, own = "bootstrap: \"true\"\n", "name: a # mine\n"
	path := filepath.Join(t.TempDir(), "server.yaml")
	for text, want := range map[string]string{header + line + own: header + own, header + own: header + own, own + line: own + line} {
		if err := errors.Join(os.WriteFile(path, []byte(text), 0o600), dropBootstrap(path)); err != nil {
			t.Fatal(err)
		}
		if got, err := os.ReadFile(path); string(got) != want {
			t.Errorf("%q became %q: %v", text, got, err)
		}
	}
}
