// Package flaky makes the calls of a simulated service take time, hang and fail.
package flaky

import (
	"errors"
	"math/rand/v2"
	"time"
)

var (
	// ErrRefused is returned for a call that had no effect.
	ErrRefused = errors.New("the service is overloaded")
	// ErrLost is returned in place of the result of a call that has run.
	ErrLost = errors.New("the response was lost")
)

// Gate injects the faults of one service. Faults may overlap, so it counts them. It is for the inside
// of rt.Run. The zero value has no fault.
type Gate struct {
	hanging, failing int
	resumed          chan struct{} // closed when the last hang ends
}

// Hang holds three calls of four, before or after their effect, until end is called.
func (g *Gate) Hang() (end func()) {
	if g.hanging++; g.hanging == 1 {
		g.resumed = make(chan struct{})
	}
	return func() {
		if g.hanging--; g.hanging == 0 {
			close(g.resumed)
		}
	}
}

// Fail makes two calls of three fail, before or after their effect, until end is called.
func (g *Gate) Fail() (end func()) {
	g.failing++
	return func() { g.failing-- }
}

// Call runs effect, and waits for up to latency before and after it. As in most services, a call goes
// on when its caller has given up.
func (g *Gate) Call(latency time.Duration, effect func() error) error {
	g.wait(latency)
	if g.failing > 0 && rand.N(3) == 0 {
		return ErrRefused
	}
	err := effect()
	g.wait(latency)
	if g.failing > 0 && rand.N(2) == 0 {
		return ErrLost
	}
	return err
}

func (g *Gate) wait(latency time.Duration) {
	time.Sleep(rand.N(latency))
	if g.hanging > 0 && rand.N(2) == 0 {
		<-g.resumed
	}
}
