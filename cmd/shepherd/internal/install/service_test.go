package install

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/shepherd-project/shepherd/cmd/internal/layout"
)

func TestDropBootstrap(t *testing.T) {
	const line, own = "bootstrap: \"true\"\n", "name: a # mine\n"
	path := filepath.Join(t.TempDir(), "server.yaml")
	for text, want := range map[string]string{layout.Header + line + own: layout.Header + own, layout.Header + own: layout.Header + own, own + line: own + line} {
		if err := errors.Join(os.WriteFile(path, []byte(text), 0o600), dropBootstrap(path)); err != nil {
			t.Fatal(err)
		}
		if got, err := os.ReadFile(path); string(got) != want {
			t.Errorf("%q became %q: %v", text, got, err)
		}
	}
}
