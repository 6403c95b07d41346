package diskowner

import (
	"context"
	"errors"
	"time"

	"github.com/shepherd-project/shepherd/agent/host/diskspace"
	"github.com/shepherd-project/shepherd/agent/host/tree"
)

const (
	// walkTimeout limits one walk of a user's files.
	walkTimeout = 2 * time.Minute
	// stopTime is how long it may take to stop a writer that has been measured.
	stopTime = 300 * time.Millisecond
)

// account follows one user during a shortage. It belongs to the loop of its disk.
type account struct {
	User
	hold *diskspace.Hold
	// walking gets the result of the walk in flight. It is nil if there is none.
	walking chan walk

	// last is zero before the first result.
	last walk
	// base is the least that it has had since the shortage began, or since watch.countAnew.
	base tree.Usage
	// rate is that between the last two walks, and rateBefore between the two before.
	rate, rateBefore tree.Usage
}

type walk struct {
	used  tree.Usage
	ended time.Time
	took  time.Duration
	// isCut says that the walk has run out of time.
	isCut bool
}

func (a *account) isCounted() bool { return !a.last.ended.IsZero() }

// isDue reports whether the last walk has ended at least cooldown times its own duration ago.
func (a *account) isDue(cooldown time.Duration) bool {
	return a.walking == nil && time.Since(a.last.ended) >= cooldown*a.last.took
}

// measure counts a part of a tree if it cannot count all. Otherwise a pod could hide its files behind an error.
func (o *Owner) measure(ctx context.Context, u User) walk {
	ctx, cancel := context.WithTimeout(ctx, walkTimeout)
	defer cancel()
	began := time.Now()
	used, err := u.Measure(ctx)
	if err != nil {
		o.cfg.Logger.Debug("disk usage was measured only in part", "of", u.Name, "error", err)
	}
	return walk{used: used, ended: time.Now(), took: time.Since(began), isCut: errors.Is(err, context.DeadlineExceeded)}
}

func (a *account) record(w walk) {
	a.walking = nil
	if !a.isCounted() || w.isCut != a.last.isCut { // a whole count beside a partial one proves no growth
		a.last, a.base, a.rate = w, w.used, tree.Usage{}
		return
	}
	a.rateBefore = a.rate
	a.rate = perHour(diskspace.Excess(w.used, a.last.used), w.ended.Sub(a.last.ended))
	a.base = least(a.base, w.used)
	a.last = w
}

func (a *account) describe() diskspace.User {
	u := diskspace.User{
		ID: a.ID, Name: a.Name, IsClaim: a.IsClaim, Allowed: a.Allowed, Hold: a.hold,
		Used: a.last.used, Taken: diskspace.Excess(a.last.used, a.base),
	}
	if time.Since(a.last.ended) <= trendWindow {
		u.Rate = a.rate
		// One large allocation is fast too, so only a speed that two measurements show is expected to go on.
		u.Imminent = during(least(a.rate, a.rateBefore), stopTime+2*a.last.took)
	}
	return u
}

func least(a, b tree.Usage) tree.Usage {
	return tree.Usage{Bytes: min(a.Bytes, b.Bytes), Files: min(a.Files, b.Files)}
}
