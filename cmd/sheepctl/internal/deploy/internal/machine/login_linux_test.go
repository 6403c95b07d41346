package machine

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	_ "github.com/shepherd-project/shepherd/scripts/testenv"
)

// A machine that boots can take longer for every login than a call may wait.
func TestSlowLoginOutlastsItsCall(t *testing.T) {
	dir := t.TempDir()
	const silentSSH = "#!/bin/sh\nwhile read -r line; do :; done\n"
	if err := os.WriteFile(filepath.Join(dir, "ssh"), []byte(silentSSH), 0o755); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", dir)
	h := &Host{Label: "slow", Link: NewLink(nil)}
	defer h.Link.executors.Close()

	_, err := h.Briefly(t.Context(), 100*time.Millisecond, func(ctx context.Context) (string, error) {
		return h.ReadExisting(ctx, "/etc/hostname")
	})
	if err == nil || !strings.Contains(err.Error(), "ssh gets no response") {
		t.Fatalf("the call returned %v", err)
	}
	if !h.isLoggingIn() {
		t.Error("the login has ended with its call")
	}
	h.Disconnect()
	if h.isLoggingIn() {
		t.Error("the login goes on after a disconnect")
	}
}
