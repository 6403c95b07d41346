package check

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/shepherd-project/shepherd/scripts/recipes"
)

// The changes that the recipes of the README.md files make still fit the files
// that they name. Package recipes follows them to the end.
func TestRecipesFit(t *testing.T) {
	top := filepath.Join("..", "..", "..")
	all, err := recipes.Read(top)
	if err != nil || len(all) < 3 {
		t.Fatalf("found %d recipes: %v", len(all), err)
	}
	root := t.TempDir()
	for _, r := range all {
		for _, s := range r.Steps {
			if s.Kind == "sh" {
				continue
			}
			to := filepath.Join(root, s.File)
			if err := os.MkdirAll(filepath.Dir(to), 0o755); err != nil {
				t.Fatal(err)
			}
			if _, err := os.Stat(to); err != nil {
				if text, err := os.ReadFile(filepath.Join(top, s.File)); err == nil {
					if err := os.WriteFile(to, text, 0o644); err != nil {
						t.Fatal(err)
					}
				}
			}
			if err := s.Apply(root); err != nil {
				t.Errorf("%s, %s: %v", r.Readme, r.Title, err)
			}
		}
	}
}
