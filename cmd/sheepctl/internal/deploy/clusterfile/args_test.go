package clusterfile

import (
	"fmt"
	"os"
	"strings"
	"testing"
)

func TestSplitArgs(t *testing.T) {
	t.Chdir(t.TempDir())
	if err := os.WriteFile("prod", nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for line, want := range map[string]string{
		"a,b,c": " [a,b,c]", "a b c": " [a b c]", "a.example": " [a.example]", "ssh://a,ssh://b": " [ssh://a,ssh://b]", "prod b c": " [prod b c]",
		"prod": "prod []", "missing.yaml": "missing.yaml []", "dir/missing": "dir/missing []",
		"cluster.yml a": `unexpected argument "cluster.yml": name one cluster file, with -f`,
	} {
		file, machines, err := SplitArgs(strings.Fields(line), "")
		got := fmt.Sprint(file, " ", machines)
		if err != nil {
			got = err.Error()
		}
		if got != want {
			t.Errorf("%s: got %q, want %q", line, got, want)
		}
	}
}
