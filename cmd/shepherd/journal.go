package main

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"slices"
	"syscall"

	"github.com/hashicorp/go-hclog"
)

// isJournal says whether out leads to systemd's journal. The variable alone does not tell,
// because a process whose output is redirected still inherits it. See systemd.exec(5).
func isJournal(out io.Writer, environ []string) bool {
	file, ok := out.(*os.File)
	if !ok {
		return false
	}
	info, err := file.Stat()
	if err != nil {
		return false
	}
	stat, ok := info.Sys().(*syscall.Stat_t)
	return ok && slices.Contains(environ, fmt.Sprintf("JOURNAL_STREAM=%d:%d", stat.Dev, stat.Ino))
}

// journalWriter starts each line with its syslog priority, which the journal removes and records. See sd-daemon(3).
// Each write must consist of whole lines. It is safe for concurrent use if out is.
type journalWriter struct{ out io.Writer }

// Write takes the text that bypasses the logger: the errors that end the daemon.
func (w journalWriter) Write(text []byte) (int, error) {
	return w.LevelWrite(hclog.Error, text)
}

// LevelWrite implements hclog.LevelWriter. The journal makes an entry of each line, so each gets the priority.
func (w journalWriter) LevelWrite(level hclog.Level, text []byte) (int, error) {
	var marked []byte
	for line := range bytes.Lines(text) {
		marked = append(marked, priorityPrefix(level)...)
		marked = append(marked, line...)
	}
	if _, err := w.out.Write(marked); err != nil {
		return 0, err
	}
	return len(text), nil
}

func priorityPrefix(level hclog.Level) string {
	switch level {
	case hclog.Error:
		return "<3>"
	case hclog.Warn:
		return "<4>"
	case hclog.Debug, hclog.Trace:
		return "<7>"
	}
	return "<6>"
}
