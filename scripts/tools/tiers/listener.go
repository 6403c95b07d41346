package main

import (
	"io"
	"time"
)

// listener is a reader that calls quiet, in a goroutine, with how often it has,
// each time that a Read has waited for patience.
type listener struct {
	io.Reader
	patience time.Duration
	quiet    func(times int)
}

func (l *listener) Read(b []byte) (int, error) {
	done := make(chan struct{})
	defer close(done)
	go func() {
		for times := 1; ; times++ {
			select {
			case <-done:
				return
			case <-time.After(l.patience):
				l.quiet(times)
			}
		}
	}()
	return l.Reader.Read(b)
}
