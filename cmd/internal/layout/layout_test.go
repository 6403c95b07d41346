package layout

import (
	"reflect"
	"testing"
	"unicode/utf8"
)

func FuzzSettingsStayText(f *testing.F) {
	for _, seed := range []string{"", "010", "no", "a: b\nbootstrap: true", `it's "$HOME" \ #`, "größe\u2028\u0085\t\x1a "} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		want := Settings{"one": {text}, "two": {text, "b"}, "none": nil}
		if got, err := ParseSettings([]byte(want.YAML())); err != nil || utf8.ValidString(text) && !reflect.DeepEqual(got, want) {
			t.Errorf("%q became %q: %v", want, got, err)
		}
	})
}
