package fairqueue

import (
	"context"
	"slices"
	"sync"
	"time"
)

const (
	// resumeInterval is how often paused connections are resumed.
	resumeInterval = 50 * time.Millisecond
	// maxPause is the pause after which a connection is resumed in any case. It is closed instead if its user gives
	// up requests, because most of what it holds is then outdated. Both cost CPU time, so only one pause ends in each expiryInterval.
	maxPause, expiryInterval = 15 * time.Second, 250 * time.Millisecond
)

// Backpressure stops reading from the connections of a user who floods a Throttle. Receiving a request costs
// a good part of serving it, so such a user could otherwise take all CPU time with requests that are never served.
//
// A user floods if it has a long backlog. A connection with a single request is never paused. The one that was paused last is resumed
// first, because its requests are the newest. Under a lasting flood some connections therefore work, and the others
// get nothing. It is safe for concurrent use.
type Backpressure struct {
	throttle *Throttle

	mu    sync.Mutex
	users map[string]*user // those with waiting requests or paused connections
}

type user struct {
	waiting int
	byConn  map[string]int // without zeros
	gaveUp  time.Time      // when one of its requests last ended in the queue
	paused  []pause        // the oldest first; while there are any, resumeAll runs
}

type pause struct {
	resume, drop func()
	since        time.Time
}

// Source is where a request has come from.
type Source struct {
	User, Conn string
	// Pause stops reading from the connection until it is resumed, or dropped. It returns nil if it has paused nothing.
	Pause func() (resume, drop func())
}

// NewBackpressure returns the Backpressure for a throttle.
func NewBackpressure(t *Throttle) *Backpressure {
	return &Backpressure{throttle: t, users: map[string]*user{}}
}

// Acquire is Throttle.Acquire. Agents are never paused, because their heartbeats share the connection.
func (b *Backpressure) Acquire(ctx context.Context, c Client, from Source) (end func(), err error) {
	if isAgent(c.Payer) {
		return b.throttle.Acquire(ctx, c)
	}
	u := b.enter(from)
	end, err = b.throttle.Acquire(ctx, c)
	b.mu.Lock()
	defer b.mu.Unlock()
	if u.waiting--; err != nil {
		u.gaveUp = time.Now()
	}
	if u.byConn[from.Conn]--; u.byConn[from.Conn] == 0 {
		delete(u.byConn, from.Conn)
	}
	b.forgetLocked(from.User, u)
	return end, err
}

// enter counts a request, and pauses its connection if that is part of a flood.
func (b *Backpressure) enter(from Source) *user {
	b.mu.Lock()
	defer b.mu.Unlock()
	u := b.users[from.User]
	if u == nil {
		u = &user{byConn: map[string]int{}}
		b.users[from.User] = u
	}
	u.waiting++
	if u.byConn[from.Conn]++; u.byConn[from.Conn] < 2 || u.waiting < b.throttle.longBacklog() || b.throttle.queue.Idle() > 0 {
		return u
	}
	if resume, drop := from.Pause(); resume != nil {
		if u.paused = append(u.paused, pause{resume, drop, time.Now()}); len(u.paused) == 1 {
			go b.resumeAll(from.User, u)
		}
	}
	return u
}

func (b *Backpressure) forgetLocked(name string, u *user) {
	if u.waiting == 0 && len(u.paused) == 0 {
		delete(b.users, name)
	}
}

// resumeAll resumes a user's connections while its backlog is short, and ever faster while it has none.
func (b *Backpressure) resumeAll(name string, u *user) {
	var expired time.Time
	for count, left := 0, 1; left > 0; {
		time.Sleep(resumeInterval)
		b.mu.Lock()
		switch {
		case u.waiting == 0:
			count++
		case u.waiting < b.throttle.longBacklog()/2:
			count = 1
		default:
			count = 0
		}
		if oldest := u.paused[0]; time.Since(oldest.since) >= maxPause && time.Since(expired) >= expiryInterval {
			if expired, u.paused = time.Now(), u.paused[1:]; !u.gaveUp.Before(oldest.since) {
				go oldest.drop() // closing may wait for the network
			} else {
				oldest.resume()
			}
		}
		left = max(len(u.paused)-count, 0)
		for _, p := range u.paused[left:] {
			p.resume()
		}
		u.paused = slices.Delete(u.paused, left, len(u.paused))
		b.forgetLocked(name, u)
		b.mu.Unlock()
	}
}
