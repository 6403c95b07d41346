package treecopy

import (
	"context"
	"errors"
	"os"
	"sync"
	"testing"

	"golang.org/x/sys/unix"
)

// steppedContext calls step whenever a pass checks its context, which it does before each name and each chunk.
// So a test decides where a change meets the pass.
type steppedContext struct {
	context.Context
	step func()
}

func (c steppedContext) Err() error {
	c.step()
	return c.Context.Err()
}

// verifiedPass makes one live pass, and requires that the receiver's listing then equals the walk.
func (s session) verifiedPass(t *testing.T, step func()) {
	t.Helper()
	_, err := s.livePass(steppedContext{t.Context(), step})
	must(t, err)
	must(t, s.stream.send(kindList, nil))
	must(t, s.verify())
}

// The walk drops a directory that is removed while it is read, and with it a name that it has already seen.
func TestMoveSurvivesARemovalAtEveryStepOfAPass(t *testing.T) {
	m := newMoveInMemory(t)
	must(t, os.WriteFile(m.at("file"), []byte("content"), 0o600))
	for position := 0; ; position++ {
		must(t, os.RemoveAll(m.target))
		must(t, os.Mkdir(m.at("dir"), 0o700))
		for _, name := range []string{"dir/first", "dir/second"} {
			must(t, os.Link(m.at("file"), m.at(name)))
		}
		s := m.connect(t)
		steps := 0
		s.verifiedPass(t, func() {
			if steps == position {
				must(t, os.RemoveAll(m.at("dir")))
			}
			steps++
		})
		m.finish(t, s)
		if steps <= position {
			return
		}
	}
}

// An attribute can vanish between the system call that lists it and the one that reads it.
func TestWalkSurvivesAVanishingAttributeOfTheRoot(t *testing.T) {
	m := newMoveInMemory(t)
	s := m.connect(t)
	ctx, stop := context.WithCancel(t.Context())
	var writer sync.WaitGroup
	defer writer.Wait()
	defer stop()
	writer.Go(func() {
		for ctx.Err() == nil {
			set := unix.Setxattr(m.source, "trusted.note", []byte("text"), 0)
			removed := unix.Removexattr(m.source, "trusted.note")
			if err := errors.Join(set, removed); err != nil {
				t.Error(err)
				return
			}
		}
	})
	for range 10_000 {
		must(t, s.walk(ctx, &pass{}))
	}
}
