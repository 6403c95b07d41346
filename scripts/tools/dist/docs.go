package main

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
)

const (
	homepage = "https://github.com/shepherd-project/shepherd"
	manual   = "cmd/docs"
)

var relativeLink = regexp.MustCompile(`\]\(([^):#\s]+)`)

// stageDocs copies the README and the manual into dir, and returns their paths below it.
func stageDocs(dir string) ([]string, error) {
	paths := []string{"README.md"}
	err := filepath.WalkDir(manual, func(path string, e fs.DirEntry, err error) error {
		if err == nil && !e.IsDir() {
			paths = append(paths, path)
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	for _, path := range paths {
		text, err := os.ReadFile(path)
		if err != nil {
			return nil, err
		}
		if strings.HasSuffix(path, ".md") {
			text = relink(path, text)
		}
		if err := os.MkdirAll(filepath.Join(dir, filepath.Dir(path)), 0o755); err != nil {
			return nil, err
		}
		if err := os.WriteFile(filepath.Join(dir, path), text, 0o644); err != nil {
			return nil, err
		}
	}
	return paths, nil
}

// relink points a page's links to files outside the manual, which a release lacks, at the repository.
func relink(path string, page []byte) []byte {
	return relativeLink.ReplaceAllFunc(page, func(link []byte) []byte {
		target := filepath.Join(filepath.Dir(path), string(link[len("]("):]))
		if strings.HasPrefix(target, manual+"/") {
			return link
		}
		return []byte("](" + homepage + "/blob/HEAD/" + target)
	})
}
