// Package printing writes a command's result in the format that -o names.
package printing

import (
	"encoding/json"
	"fmt"
	"io"

	"sigs.k8s.io/yaml"

	"github.com/shepherd-project/shepherd/cmd/internal/screen"
)

// CheckTextOrJSON checks the -o of a command that prints a report.
func CheckTextOrJSON(output string) error {
	if output != "" && output != "json" {
		return fmt.Errorf("unknown output format %q: use json, or leave -o out for text", output)
	}
	return nil
}

// JSON prints a report with indentation.
func JSON(w io.Writer, v any) error {
	enc := json.NewEncoder(w)
	enc.SetIndent("", "  ")
	return enc.Encode(v)
}

// List prints a list the way kubectl does: as a table, with more columns
// if wide, as names, or whole.
func List(w io.Writer, output string, list any, names []string, table func(t *screen.Columns, wide bool)) error {
	switch output {
	case "", "wide":
		t := screen.NewColumns(w, 3)
		table(t, output == "wide")
		return t.Flush()
	case "json":
		enc := json.NewEncoder(w)
		enc.SetIndent("", "    ")
		return enc.Encode(list)
	case "yaml":
		text, err := yaml.Marshal(list)
		if err == nil {
			_, err = w.Write(text)
		}
		return err
	case "name":
		for _, name := range names {
			if _, err := fmt.Fprintln(w, name); err != nil {
				return err
			}
		}
		return nil
	}
	return fmt.Errorf("unknown output format %q: use json, yaml, name or wide, or leave -o out for a table", output)
}
