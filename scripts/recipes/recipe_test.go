package recipes

import (
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/shepherd-project/shepherd/scripts/testenv"
)

const top = "../.."

// environment makes a recipe's commands use the build cache of `make test`.
const environment = ". scripts/tools/tiers/goenv\nGOFLAGS+=' -buildvcs=false -vet=off'\n"

// Each recipe is followed to its last line, in a copy of the repository. Copies are not shared:
// after a new kind, the other recipes would compile nearly everything again.
//
//gate:release code
func TestRecipesWork(t *testing.T) {
	testenv.Long(t)
	all, err := Read(top)
	if err != nil || len(all) < 3 {
		t.Fatalf("found %d recipes: %v", len(all), err)
	}
	for _, r := range all {
		t.Run(strings.ReplaceAll(r.Title, " ", "_"), func(t *testing.T) {
			root := t.TempDir()
			copySources(t, root)
			commands := 0
			for _, s := range r.Steps {
				if s.Kind != "sh" {
					if err := s.Apply(root); err != nil {
						t.Fatalf("%s: %v", r.Readme, err)
					}
					continue
				}
				commands++
				run := exec.Command("bash", "-euo", "pipefail", "-c", environment+s.Text)
				run.Dir = root
				if out, err := run.CombinedOutput(); err != nil {
					t.Fatalf("%s: %v\n%s\n%s", r.Readme, err, s.Text, out)
				}
			}
			if commands == 0 {
				t.Errorf("%s: no command shows that it works", r.Readme)
			}
		})
	}
}

// copySources copies the repository but for what git keeps and what was built.
func copySources(t *testing.T, to string) {
	t.Helper()
	err := filepath.WalkDir(top, func(path string, e fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		name, err := filepath.Rel(top, path)
		switch {
		case err != nil:
			return err
		case e.IsDir() && (name == ".git" || name == "bin" || name == "dist" || e.Name() == "node_modules"):
			return filepath.SkipDir
		case e.IsDir():
			return os.MkdirAll(filepath.Join(to, name), 0o755)
		case !e.Type().IsRegular() || name == ".git":
			return nil
		}
		info, err := e.Info()
		if err != nil {
			return err
		}
		data, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		return os.WriteFile(filepath.Join(to, name), data, info.Mode().Perm())
	})
	if err != nil {
		t.Fatal(err)
	}
}

// A change that fits nowhere, or in two places, is an error and no guess.
func TestChangeFindsItsPlace(t *testing.T) {
	text := "a {\n\tb:   1,\n}\nc\nc\n"
	got, err := change(text, " \tb: 1,\n+\td: 2,\n")
	if want := "a {\n\tb: 1,\n\td: 2,\n}\nc\nc\n"; err != nil || got != want {
		t.Errorf("got %q, %v, want %q", got, err, want)
	}
	for diff, want := range map[string]string{" x\n+y\n": "there is no", " c\n+y\n": "are both"} {
		if got, err := change(text, diff); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q gives %q and error %v, want %q", diff, got, err, want)
		}
	}
}
