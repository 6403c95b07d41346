package remote

import (
	"os/exec"
	"strings"
	"testing"
)

func TestQuote(t *testing.T) {
	words := []string{"", "a b", `it's "$HOME"`, "*", "~", "one\ntwo", "line\n", `\`, "#", "größe"}
	out, err := exec.Command("sh", "-c", "printf '%s|' "+Quote(words...)).Output()
	if err != nil || string(out) != strings.Join(words, "|")+"|" {
		t.Errorf("got %q: %v", out, err)
	}
}
