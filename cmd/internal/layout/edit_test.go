package layout

import "testing"

func TestEdit(t *testing.T) {
	wanted := Settings{"a": {"1"}, "b": {"x", "y"}, "d": {"it's"}}
	const rewritten = "a: \"1\"\nb: [\"x\", \"y\"]\nd: \"it's\"\n"
	for file, want := range map[string]string{
		"# top\r\na: 1 # why\r\nb:\r\n- x\r\n\r\n# about c\r\nc:\r\n  k: v": "# top\na: 1 # why\nb: [\"x\", \"y\"]\n\n# about c\nd: \"it's\"\n",
		"":                 rewritten,
		"{a: 2, c: 3}":     rewritten,
		"  a: 1\n  c: 3\n": rewritten,
	} {
		if got, err := Edit([]byte(file), wanted); got != want || err != nil {
			t.Errorf("%q: got %q, %v", file, got, err)
		}
	}
}
