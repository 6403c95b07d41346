package remote

import (
	"strings"
	"sync"
	"time"
)

// showDelay keeps back the banner of a login that goes on, and the error of one that fails.
const showDelay = 500 * time.Millisecond

// messages collects the standard error of ssh, and shows it while the login waits. It is safe for concurrent use.
type messages struct {
	mu    sync.Mutex
	text  strings.Builder
	shown int // bytes of text
	show  func(line string)
	timer *time.Timer // nil unless a flush is due
}

func (m *messages) Write(data []byte) (int, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	defer m.scheduleLocked()
	return m.text.Write(data)
}

func (m *messages) String() string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.text.String()
}

// showOn has each line that is not shown yet passed to show, after showDelay. nil ends that.
func (m *messages) showOn(show func(line string)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.show = show
	m.scheduleLocked()
}

func (m *messages) scheduleLocked() {
	if m.show != nil && m.timer == nil && m.shown < m.text.Len() {
		m.timer = time.AfterFunc(showDelay, m.flush)
	}
}

func (m *messages) flush() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.timer = nil
	if m.show == nil {
		return
	}
	for line := range strings.Lines(m.text.String()[m.shown:]) {
		if line = strings.TrimSpace(line); line != "" {
			m.show(line)
		}
	}
	m.shown = m.text.Len()
}
