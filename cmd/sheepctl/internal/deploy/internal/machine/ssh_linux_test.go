package machine

import (
	"bufio"
	"context"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/dialogue"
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
	h := &Host{Label: "a", Link: NewLink(dialogue.NewConsole(out))}
	defer h.Link.executors.Close()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	go func() { out.CloseWithError(h.Inspect(ctx)) }()

	line, err := bufio.NewReader(terminal).ReadString('\n')
	if !strings.HasSuffix(line, "a: ssh: "+link+"\n") {
		t.Errorf("the user has seen %q before the login ended with %v", line, err)
	}
}
