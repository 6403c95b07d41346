package manifest

import (
	"errors"
	"os"
	"path/filepath"
	"slices"

	"sigs.k8s.io/yaml"
)

// kustomization checks the local manifests that a directory's kustomization lists, also through its bases.
// seen ends a cycle. kubectl reports that, and any file that is missing or is no kustomization.
func (c checker) kustomization(dir string, seen map[string]bool) (errs error) {
	dir, err := filepath.EvalSymlinks(dir)
	if err != nil || seen[dir] {
		return nil
	}
	seen[dir] = true
	for _, name := range []string{"kustomization.yaml", "kustomization.yml", "Kustomization"} {
		var lists struct{ Resources, Bases, Components []string }
		text, err := os.ReadFile(filepath.Join(dir, name))
		if err != nil || yaml.Unmarshal(text, &lists) != nil {
			continue
		}
		for _, entry := range slices.Concat(lists.Resources, lists.Bases, lists.Components) {
			path := filepath.Join(dir, entry)
			if info, err := os.Stat(path); err == nil && info.IsDir() {
				errs = errors.Join(errs, c.kustomization(path, seen))
			} else {
				errs = errors.Join(errs, c.tree(path, false))
			}
		}
	}
	return errs
}
