package deploy

import (
	"bufio"
	"context"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// Under Tailscale's check mode, ssh prints a link, and waits until the user has opened it.
func TestLoginLinkIsShownWhileSSHWaits(t *testing.T) {
	const link = "# To authenticate, visit: https://login.example/a/1"
	dir := t.TempDir()
	const waitingSSH = "#!/bin/sh\necho '" + link + "' >&2\nwhile read -r line; do :; done\n"
	if err := os.WriteFile(filepath.Join(dir, "ssh"), []byte(waitingSSH), 0o755); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", dir)
	terminal, out := io.Pipe()
	h := &Host{Label: "a", Link: NewLink(NewConsole(out))}
	defer h.Link.executors.Close()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	go func() { out.CloseWithError(h.Inspect(ctx)) }()

	line, err := bufio.NewReader(terminal).ReadString('\n')
	if !strings.HasSuffix(line, "a: ssh: "+link+"\n") {
		t.Errorf("the user has seen %q before the login ended with %v", line, err)
	}
}

func TestQuote(t *testing.T) {
	words := []string{"", "a b", `it's "$HOME"`, "*", "~", "one\ntwo", "line\n", `\`, "#", "größe"}
	out, err := exec.Command("sh", "-c", "printf '%s|' "+Quote(words...)).Output()
	if err != nil || string(out) != strings.Join(words, "|")+"|" {
		t.Errorf("got %q: %v", out, err)
	}
}
