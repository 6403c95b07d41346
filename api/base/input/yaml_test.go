package input

import (
	"fmt"
	"io"
	"strings"
	"testing"

	"go.yaml.in/yaml/v2"
)

// checked is what CheckYAML says of a text in which _ stands for a no-break space.
func checked(text string) string {
	text = strings.ReplaceAll(text, "_", "\u00a0")
	var err error
	for d := yaml.NewDecoder(strings.NewReader(text)); err == nil; {
		err = d.Decode(new(any))
	}
	if err == io.EOF {
		err = nil
	}
	switch doubt, err := CheckYAML([]byte(text), err); {
	case err != nil:
		return fmt.Sprint("error: ", err)
	case doubt != nil:
		return fmt.Sprint("doubt: ", doubt)
	}
	return "ok"
}

var yamlCases = map[string]string{
	"a: 1\r---\rb: 2\r":                 "error: its lines end with CR alone",
	"---\ra: 1\r--- # b\rb: 2":          "error: its lines end with CR alone",
	"a: 1\n---\rb: 2\n":                 "error: its lines end with CR alone",
	"a: 1\r---\nb: 2\n":                 "error: its lines end with CR alone",
	"---\ra: 1\rb: 2\r":                 "ok",
	"---\r\na: 1\r\n---\r\nb: 2\r\n":    "ok",
	"a:\n\tb: 1":                        "error: line 2: it is indented with a tab",
	"a: 1\r\n---\r\nb:\r\n  \t- c":      "error: line 4: it is indented with a tab",
	"a:\n-\tb: 1":                       "error: line 2: a tab follows the dash",
	"a: |\n  x\n  \ty\nb:\n\tc: 1":      "error: line 5: it is indented with a tab",
	"a: |\n\tx":                         "error: line 2: it is indented with a tab",
	"```yaml\na: 1\n```":                "error: line 1: remove the Markdown code fence",
	"a: |\n  ```\n  x\n```":             "error: line 4: remove the Markdown code fence",
	"Here it is\n\n```yaml\na: 1\n```":  "error: line 3: remove the Markdown code fence",
	"~~~yaml\na: 1\n~~~":                "error: line 1: remove the Markdown code fence",
	"a:\n__b: 1":                        "error: line 2: it has a no-break space (U+00A0) in its indentation",
	"a:\n  b: 1\n _c: 1":                "error: line 3: it has a no-break space",
	"a:\n\u2003b: 1":                    "error: line 2: it has a typographic space (U+2003)",
	"a:_1\nb: 2":                        "error: line 1: it has a no-break space (U+00A0) beside a colon",
	"a: 1\n_\nb: 2":                     "error: line 2: it has a no-break space",
	"a: \"x\"_\nb: 2":                   "error: line 1: it has a no-break space",
	"a: |_\n  x":                        "error: line 1: it has a no-break space",
	"{\n__\"a\": 1\n}":                  "error: line 2: it has a no-break space",
	"a:\n  b:_1":                        "doubt: line 2",
	"a:\n  -_b":                         "doubt: line 2",
	"a: b_":                             "doubt: line 1",
	"a: b_# comment":                    "doubt: line 1",
	"a: [b,_c]":                         "doubt: line 1",
	"a: |\n  x\n  \ty\nb: [":            "error: yaml: line 4",
	"{\n\t\"a\": 1 2 ]":                 "error: yaml:",
	"a: 10_km #_b:_\n# _c:_d\nb:\tx\ty": "ok",
	"a: Note:_b\n  c_d":                 "ok",
	"- |\n  _a: 1\n  ```\n  \tb\n- >2\n   x\n  _c: d": "ok",
	"a: &x !!str |-\n\n  _b: 1\nc: *x":                "ok",
	"a: \"x\\\"\n  _b: 1\"\n'_c': 'it''s\n  _d: 1'":   "ok",
	"{\n\t\"a\": \"_b\",\n\t\"c\": [it's, \"_\"]\n}":  "ok",
}

func TestCheckYAML(t *testing.T) {
	for text, want := range yamlCases {
		if got := checked(text); !strings.HasPrefix(got, want) {
			t.Errorf("%q: got %s, want %s", text, got, want)
		}
	}
}

// FuzzCheckYAML checks that any text is scanned, and that no value makes a valid file an error.
func FuzzCheckYAML(f *testing.F) {
	for text := range yamlCases {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		checked(text)
		value := strings.ReplaceAll(text, "_", "\u00a0")
		file, err := yaml.Marshal(map[string]any{"a": value, "b": []any{value, map[string]string{"c": value, "d": value}}})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := CheckYAML(file, nil); err != nil {
			t.Errorf("%v:\n%s", err, file)
		}
	})
}
