package check

import (
	"regexp"
	"slices"
	"testing"
)

// A label, annotation or finalizer that is spelled out twice can drift apart unnoticed.
func TestEachKeyIsDefinedOnce(t *testing.T) {
	key, files := regexp.MustCompile(`"[a-z.]*shepherd\.io/[\w./-]+"`), map[string][]string{}
	for file, text := range productSources(t) {
		for _, literal := range key.FindAllString(messages(text), -1) {
			files[literal] = append(files[literal], file)
		}
	}
	if len(files) == 0 {
		t.Fatal("found no key")
	}
	for literal, in := range files {
		slices.Sort(in)
		if len(in) > 1 {
			t.Errorf("%s is spelled out in %v; define it once, in api/wire if several packages need it", literal, in)
		}
	}
}
