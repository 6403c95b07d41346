package imageformat

import (
	"strings"
	"testing"

	v1 "github.com/google/go-containerregistry/pkg/v1"
)

func TestChooseVariant(t *testing.T) {
	for index, want := range map[string]string{ // on a CPU of level 3
		"linux/amd64/v4 linux/amd64/v2 linux/amd64":    "linux/amd64",
		"linux/amd64/v3 linux/amd64/v1":                "linux/amd64/v1",
		"linux/amd64/v4 linux/amd64/v3 linux/amd64/v2": "linux/amd64/v2",
		"windows/amd64 linux/arm64 linux/x86_64":       "linux/x86_64",
		"linux/amd64/v4 unknown/unknown":               "",
	} {
		var list []v1.Descriptor
		for text := range strings.FieldsSeq(index) {
			p, err := v1.ParsePlatform(text)
			if err != nil {
				t.Fatal(err)
			}
			list = append(list, v1.Descriptor{Platform: p})
		}
		if d, ok := chooseVariant(list, "amd64", []string{"", "1", "2", "3"}); ok != (want != "") || ok && d.Platform.String() != want {
			t.Errorf("%s: %v, want %q", index, d.Platform, want)
		}
	}
}
