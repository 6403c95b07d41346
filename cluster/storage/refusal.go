package storage

import "time"

// After a failed transaction bbolt walks its whole file, and votes wait meanwhile. So on a full disk,
// appends that need bbolt share one attempt, and those attempts take at most a fifth of the time.
const (
	// slowAttempt is the time from which an attempt is worth a pause.
	slowAttempt = 50 * time.Millisecond
	// pauseFactor is the length of the pause, in attempts.
	pauseFactor = 4
)

// refusal is a lack of space that is repeated without a new attempt.
type refusal struct {
	err   error
	until time.Time
}

// attemptBolt runs transactions that a change waits for. Only an append can be refused without them.
// The caller holds writes and boltWrites.
func (f *logFile) attemptBolt(kind changeKind, transactions func() error) error {
	begun := f.now()
	if kind == appendEntries && f.boltFailing.Load() && begun.Before(f.refusal.until) {
		return f.refusal.err
	}
	err := transactions()
	f.refusal = refusal{}
	if ended := f.now(); lacksSpace(err) && ended.Sub(begun) >= slowAttempt {
		f.refusal = refusal{err, ended.Add(pauseFactor * ended.Sub(begun))}
	}
	return err
}
