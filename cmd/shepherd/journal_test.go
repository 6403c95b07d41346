package main

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/hashicorp/go-hclog"
)

func TestJournalGetsThePriorityOfEachLine(t *testing.T) {
	for level, want := range map[hclog.Level]string{
		hclog.Trace: "<7>", hclog.Debug: "<7>", hclog.Info: "<6>", hclog.Warn: "<4>", hclog.Error: "<3>",
	} {
		for _, asJSON := range []bool{false, true} {
			var plain, journal bytes.Buffer
			for _, out := range []io.Writer{&plain, journalWriter{&journal}} {
				options := hclog.LoggerOptions{Level: hclog.Trace, Output: out, JSONFormat: asJSON, DisableTime: true}
				hclog.New(&options).Named("part").Log(level, "first\n<0>second", "stack", "a\nb")
			}
			lines := strings.Split(strings.TrimSuffix(plain.String(), "\n"), "\n")
			if got := journal.String(); got != want+strings.Join(lines, "\n"+want)+"\n" {
				t.Errorf("%v: got %q, want %s before each of %q", level, got, want, lines)
			}
		}
	}
}

func TestOnlyTheJournalGetsPriorities(t *testing.T) {
	for _, c := range []struct {
		name, want  string
		inodeOffset uint64
	}{{"journal", "<3>shepherd: ", 0}, {"redirected", "shepherd: ", 1}} {
		t.Run(c.name, func(t *testing.T) {
			stderr, err := os.Create(t.TempDir() + "/stderr")
			if err != nil {
				t.Fatal(err)
			}
			defer stderr.Close()
			var stat syscall.Stat_t
			if err := syscall.Stat(stderr.Name(), &stat); err != nil {
				t.Fatal(err)
			}
			stream := fmt.Sprintf("JOURNAL_STREAM=%d:%d", stat.Dev, stat.Ino+c.inodeOffset)
			run([]string{"--no-such-flag"}, []string{stream}, io.Discard, stderr)
			if got, err := os.ReadFile(stderr.Name()); err != nil || !strings.HasPrefix(string(got), c.want) {
				t.Errorf("got %q (%v), want it to start with %q", got, err, c.want)
			}
		})
	}
}
