package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/shepherd-project/shepherd/cmd/shepherd/internal/memhold"
)

// holderStat returns the stat file of a server's memory holder.
func holderStat(t *testing.T, s *testServer) string {
	t.Helper()
	paths, _ := filepath.Glob("/proc/[0-9]*/stat") // the pattern is good
	for _, path := range paths {
		text, _ := os.ReadFile(path) // it may be gone
		if f := strings.Fields(string(text)); len(f) > 3 && f[1] == "("+memhold.Name+")" && f[3] == fmt.Sprint(s.PID()) {
			return path
		}
	}
	t.Fatal("the server has no memory holder")
	return ""
}

func TestMemoryHolderEndsWithTheServer(t *testing.T) {
	s := bootstrap(t, "a")
	first := holderStat(t, s)
	s.kill()
	s.run(t)
	s.awaitReady()
	eventually(t, 10*time.Second, "the holder of a killed server", func() error {
		if text, err := os.ReadFile(first); err == nil && strings.Contains(string(text), memhold.Name) && !strings.Contains(string(text), ") Z ") {
			return &unexpected{string(text)}
		}
		return nil
	})
	second := holderStat(t, s)
	s.signal(syscall.SIGTERM)
	if code := s.wait(30 * time.Second); code != 0 {
		t.Errorf("SIGTERM: exit code %d", code)
	}
	if text, _ := os.ReadFile(second); strings.Contains(string(text), memhold.Name) {
		t.Errorf("a clean stop left the holder: %s", text)
	}
}
