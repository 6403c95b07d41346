package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
)

// result is what became of one test with one set of inputs.
type result struct {
	Key    string `json:"key"`
	Tier   string `json:"tier"`
	Test   string `json:"test"` // with its package; or a script
	Passed bool   `json:"passed,omitempty"`
	// Seconds is how long the last attempt took.
	Seconds float64 `json:"seconds"`
	// Skips has the reason for the test or each subtest that was skipped.
	Skips map[string]string `json:"skips,omitempty"`
	// Failure is the summary of the last failure. It stays after a pass, and then means that the test is flaky.
	Failure string `json:"failure,omitempty"`
}

// record is an append-only file of results, one JSON object per line. The last line of a key counts.
// Several runs may append at once.
type record string

const recordFile = "test-results.jsonl"

// keptResults is enough for several runs of the largest gate.
const keptResults = 50_000

func cacheDir() (string, error) {
	cache, err := os.UserCacheDir()
	return filepath.Join(cache, "shepherd"), err
}

// openRecord returns the user's record with its results, and drops the oldest if there are too many.
func openRecord() (record, map[string]result, error) {
	cache, err := cacheDir()
	if err != nil {
		return "", nil, err
	}
	if err := os.MkdirAll(cache, 0o755); err != nil {
		return "", nil, err
	}
	path := filepath.Join(cache, recordFile)
	text, err := os.ReadFile(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return "", nil, err
	}
	lines := slices.Collect(bytes.Lines(text))
	if len(lines) > 2*keptResults {
		lines = lines[len(lines)-keptResults:]
		if err := os.WriteFile(path+".new", bytes.Join(lines, nil), 0o644); err != nil {
			return "", nil, err
		}
		if err := os.Rename(path+".new", path); err != nil {
			return "", nil, err
		}
	}
	results := map[string]result{}
	for _, line := range lines {
		var r result
		if json.Unmarshal(line, &r) == nil { // a killed run may leave half a line; that test runs again
			results[r.Key] = r
		}
	}
	return record(path), results, nil
}

func (r record) add(results []result) error { return appendJSON(string(r), results...) }

// appendJSON adds a line for each value to a file, in one write.
func appendJSON[T any](path string, values ...T) error {
	text := bytes.NewBufferString("\n") // ends a half line
	for _, value := range values {
		if err := json.NewEncoder(text).Encode(value); err != nil {
			return err
		}
	}
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644)
	if err != nil {
		return err
	}
	_, err = file.Write(text.Bytes())
	return errors.Join(err, file.Close())
}
