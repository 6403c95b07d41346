package daemons

import (
	"fmt"
	"os"
	"slices"
	"strings"
)

// Writers counts the runs of scripts/internal/webapp that have written to a file. It fails if one has
// written after another one had begun: then there were two at once.
func Writers(path string) (int, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return 0, err
	}
	var runs []string
	for line := range strings.Lines(string(text)) {
		name := strings.TrimSpace(line)
		switch i := slices.Index(runs, name); {
		case i < 0:
			runs = append(runs, name)
		case i < len(runs)-1:
			return len(runs), fmt.Errorf("run %d of the program has written to %s after run %d had begun", i+1, path, len(runs))
		}
	}
	return len(runs), nil
}
