package controllers

import (
	"time"

	"github.com/hashicorp/go-hclog"
)

// workLogInterval is the shortest time between two lines about one controller's changes.
const workLogInterval = time.Second

// reconcileLog chooses the log level of one controller's successful reconciles. That level is Debug, because
// the metrics show the amount of work. Only the success after a failure is news, unless showWork is set.
type reconcileLog struct {
	showWork bool // see Config.LogReconciles

	attempts int       // reconciles that have begun since the last success
	shownAt  time.Time // of the last line at level Info
	unshown  int       // changes since that line
}

// begin notes a reconcile. It counts as failed unless succeed follows, so a panic counts too.
func (l *reconcileLog) begin() { l.attempts++ }

// succeed returns the level of a reconcile's line, and the number of changes for that line.
// With showWork, a line at level Info includes the changes that the rate limit has held back.
func (l *reconcileLog) succeed(now time.Time, changes int) (hclog.Level, int) {
	recovered := l.attempts > 1
	l.attempts = 0
	if l.showWork {
		l.unshown += changes
		first := l.shownAt.IsZero()
		due := l.unshown > 0 && now.Sub(l.shownAt) >= workLogInterval
		if first || due || recovered {
			changes = l.unshown
			l.unshown = 0
			l.shownAt = now
			return hclog.Info, changes
		}
	}
	if recovered {
		return hclog.Info, changes
	}
	return hclog.Debug, changes
}
