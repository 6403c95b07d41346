package controllerparity

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/klauspost/compress/zstd"
)

// recording has what Kubernetes has done, by the text of a sequence's steps. Its controllers race, so a sequence
// may have several traces.
//
// Its file is compressed text. A line "=" starts a trace, and one with ">" a step. The lines after a step are the
// objects that it has changed, with a tab before each field. A "-" marks an object that is gone.
type recording map[string][]trace

func (s sequence) text() string { return strings.Join(s.steps, "\n") }

func (r recording) add(s sequence, states trace) {
	r[s.text()] = append(r[s.text()], states)
}

func (r recording) write(file string) error {
	var text bytes.Buffer
	for _, key := range slices.Sorted(maps.Keys(r)) {
		for _, states := range r[key] {
			text.WriteString("=\n")
			before := state{}
			for i, step := range strings.Split(key, "\n") {
				fmt.Fprintf(&text, "> %s\n%s", step, changes(before, states[i]))
				before = states[i]
			}
		}
	}
	encoder := must(zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedBestCompression)))
	if err := os.WriteFile(file+".new", encoder.EncodeAll(text.Bytes(), nil), 0o644); err != nil {
		return err
	}
	return os.Rename(file+".new", file)
}

func changes(before, after state) string {
	var text strings.Builder
	for _, key := range keysOfBoth(before, after) {
		switch {
		case after[key] == nil:
			text.WriteString("-" + key + "\n")
		case before[key] == nil || !maps.Equal(before[key], after[key]):
			text.WriteString(key)
			for _, name := range slices.Sorted(maps.Keys(after[key])) {
				text.WriteString("\t" + name + "=" + after[key][name])
			}
			text.WriteString("\n")
		}
	}
	return text.String()
}

func keysOfBoth[V any](a, b map[string]V) []string {
	keys := slices.AppendSeq(slices.Collect(maps.Keys(a)), maps.Keys(b))
	slices.Sort(keys)
	return slices.Compact(keys)
}

// readRecording returns an empty recording if the file is missing.
func readRecording(file string) (recording, error) {
	r := recording{}
	data, err := os.ReadFile(file)
	if errors.Is(err, fs.ErrNotExist) {
		return r, nil
	} else if err != nil {
		return nil, err
	}
	decoder := must(zstd.NewReader(nil))
	defer decoder.Close()
	if data, err = decoder.DecodeAll(data, nil); err != nil {
		return nil, fmt.Errorf("%s: %w", file, err)
	}
	for _, text := range strings.Split("\n"+string(data), "\n=\n")[1:] {
		r.add(parseTrace(text))
	}
	return r, nil
}

func parseTrace(text string) (s sequence, states trace) {
	current := state{}
	for line := range strings.SplitSeq(strings.TrimSuffix(text, "\n"), "\n") {
		if step, ok := strings.CutPrefix(line, "> "); ok {
			current = maps.Clone(current)
			s.steps, states = append(s.steps, step), append(states, current)
		} else if key, ok := strings.CutPrefix(line, "-"); ok {
			delete(current, key)
		} else {
			cells := strings.Split(line, "\t")
			current[cells[0]] = fields{}
			for _, cell := range cells[1:] {
				name, value, _ := strings.Cut(cell, "=")
				current[cells[0]][name] = value
			}
		}
	}
	return s, states
}
