package port

import (
	"sync"
	"time"
)

// logInterval is how often a LogLimit lets a line through.
const logInterval = 10 * time.Second

// LogLimit limits log lines that unauthenticated clients can cause at will. It lets one
// line through from time to time, with the number of events since the last one. The
// zero value is ready to use. It is safe for concurrent use.
type LogLimit struct {
	mu         sync.Mutex
	lastLogged time.Time
	suppressed int
}

// Due counts one more event. If a line may be logged now, it returns the number of
// events since the last line, else 0.
func (l *LogLimit) Due() (count int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.suppressed++
	if !l.lastLogged.IsZero() && time.Since(l.lastLogged) < logInterval {
		return 0
	}
	count = l.suppressed
	l.lastLogged, l.suppressed = time.Now(), 0
	return count
}
