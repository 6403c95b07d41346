package seeded

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"regexp"
	"slices"
	"strings"
)

// failure is a test that has failed with a seed. Each passes them to Job.Run in a file, because go test runs between.
type failure struct {
	Test string
	Seed uint64
}

func (f failure) String() string { return fmt.Sprintf("%s with seed %d", f.Test, f.Seed) }

func writeFailures(path string, failures []failure) error {
	text, err := json.Marshal(failures)
	if err != nil {
		return err
	}
	return os.WriteFile(path, text, 0o600)
}

// printReplays prints the command that replays each failure in the file, if there is one.
func (j Job) printReplays(path, subtests string) error {
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	var failures []failure
	if err := json.Unmarshal(text, &failures); err != nil {
		return fmt.Errorf("read %s: %w", path, err)
	}
	for _, f := range failures {
		fmt.Fprintln(j.Output, "replay:", j.replayCommand(f, subtests))
	}
	return nil
}

// replayCommand keeps the job's flags, because they can change a run. The last -run counts.
func (j Job) replayCommand(f failure, subtests string) string {
	words := []string{"go", "run", "./scripts/sim", "test", fmt.Sprint("-first=", f.Seed), j.Dir}
	for _, arg := range j.Args {
		if arg != "-json" && !strings.HasPrefix(arg, "-run=") {
			words = append(words, quote(arg))
		}
	}
	words = append(words, quote("-run="+joinRun([]string{f.Test}, subtests)))
	if slices.Contains(j.Args, "-race") {
		words = slices.Insert(words, 0, "CGO_ENABLED=1")
	}
	return strings.Join(words, " ")
}

var plainWord = regexp.MustCompile(`^[\w./=,:-]+$`)

// quote makes a text one word for a shell.
func quote(text string) string {
	if plainWord.MatchString(text) {
		return text
	}
	return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'"
}
