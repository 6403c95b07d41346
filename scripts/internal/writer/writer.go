package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"slices"
	"strconv"
	"sync"
	"time"
)

const (
	// interval is the shortest time between two writes, and therefore the smallest gap.
	interval = 40 * time.Millisecond
	// timeout limits a connection's start, and each write. The writer then tries the next member.
	timeout = 2 * time.Second
)

// writer makes one write at a time, and never repeats a number.
type writer struct {
	database database
	members  []string
	sent     int

	mu   sync.Mutex
	acks []ack // only grows
}

type ack struct {
	number string
	at     time.Time
}

func (w *writer) acknowledged() []ack {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.acks
}

func (w *writer) run() {
	pace := time.Tick(interval)
	for i := 0; ; i++ {
		member := w.members[i%len(w.members)]
		log.Printf("%s: %v", member, w.writeThrough(member, pace))
		<-pace
	}
}

// writeThrough writes until the first failure.
func (w *writer) writeThrough(member string, pace <-chan time.Time) error {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	c, err := w.database.connect(ctx, member, len(w.acknowledged()) == 0)
	cancel()
	if err != nil {
		return fmt.Errorf("connect: %w", err)
	}
	defer c.close()
	for ; ; <-pace {
		w.sent++
		number := strconv.Itoa(w.sent)
		ctx, cancel := context.WithTimeout(context.Background(), timeout)
		err := c.write(ctx, number)
		cancel()
		if err != nil {
			return fmt.Errorf("write %s: %w", number, err)
		}
		w.mu.Lock()
		w.acks = append(w.acks, ack{number, time.Now()})
		w.mu.Unlock()
	}
}

// report compares the database with what it has acknowledged.
type report struct {
	// Acknowledged and LongestGap are about the writes after the first `since` acknowledged ones.
	Acknowledged int
	LongestGap   time.Duration
	// Lost has the indexes, among all acknowledged writes, of those that a copy lacks.
	Lost []int
}

func (w *writer) report(ctx context.Context, since int) (report, error) {
	acks, err := w.awaitAck(ctx)
	if err != nil {
		return report{}, err
	}
	if err := w.awaitMembers(ctx); err != nil {
		return report{}, err
	}
	copies, err := w.database.read(ctx, w.members)
	if err != nil {
		return report{}, fmt.Errorf("read: %w", err)
	}
	r := report{Acknowledged: len(acks) - since}
	for i, a := range acks {
		if i > 0 && i >= since {
			r.LongestGap = max(r.LongestGap, a.at.Sub(acks[i-1].at))
		}
		if slices.ContainsFunc(copies, func(held numbers) bool { return !held[a.number] }) {
			r.Lost = append(r.Lost, i)
		}
	}
	return r, nil
}

// awaitAck waits for one more acknowledged write, which ends a gap, and returns all.
func (w *writer) awaitAck(ctx context.Context) ([]ack, error) {
	before := len(w.acknowledged())
	err := poll(ctx, func() error {
		if len(w.acknowledged()) == before {
			return errors.New("no write is acknowledged")
		}
		return nil
	})
	return w.acknowledged(), err
}

// awaitMembers waits until every member is beyond the position that the foremost one has now.
// A member that runs, but has not joined the others, never gets there.
func (w *writer) awaitMembers(ctx context.Context) error {
	var foremost int64
	for _, member := range w.members {
		position, err := w.database.position(ctx, member)
		if err != nil {
			return fmt.Errorf("%s: %w", member, err)
		}
		foremost = max(foremost, position)
	}
	for _, member := range w.members {
		err := poll(ctx, func() error {
			position, err := w.database.position(ctx, member)
			if err == nil && position <= foremost {
				return fmt.Errorf("its position is %d, and not beyond %d", position, foremost)
			}
			return err
		})
		if err != nil {
			return fmt.Errorf("%s: %w", member, err)
		}
	}
	return nil
}

// poll repeats a check until it passes. When the context ends, it returns the last error.
func poll(ctx context.Context, check func() error) error {
	for {
		err := check()
		if err == nil {
			return nil
		}
		select {
		case <-ctx.Done():
			return err
		case <-time.After(250 * time.Millisecond):
		}
	}
}
