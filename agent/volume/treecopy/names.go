package treecopy

import (
	"context"
	"errors"
	"io"
	"slices"
	"strings"
)

const (
	// maxNamesMemory limits the names that are sorted at once, and those that the directories of a path hold.
	maxNamesMemory = 2 << 20
	// nameOverhead is what a name takes of that, besides its bytes.
	nameOverhead = 32
)

// sortedNames has the names of one directory. A large one gets an external merge sort.
type sortedNames struct {
	// held has the names, unless runs has them. memory is what held takes.
	held   []string
	memory int
	// runs has sorted rows of depth 1, and a row of depth 0 after each run. It may be nil.
	runs   *scratch
	starts []int64
}

// nameReader is an open directory.
type nameReader interface {
	Readdirnames(n int) ([]string, error)
}

// readNames reads a whole directory. above is the memory of the names that its ancestors hold.
func (l *lister) readNames(ctx context.Context, dir nameReader, above int) (*sortedNames, error) {
	s := &sortedNames{}
	for ctx.Err() == nil {
		names, err := dir.Readdirnames(namesPerRead)
		ended := errors.Is(err, io.EOF)
		if err != nil && !ended {
			return s, err
		}
		s.held = append(s.held, names...)
		for _, name := range names {
			s.memory += nameOverhead + len(name)
		}
		mayHold := s.runs == nil && above+s.memory <= l.namesMemory
		switch {
		case ended && mayHold:
			slices.Sort(s.held)
			return s, nil
		case ended:
			return s, s.addRun(l.space)
		case s.memory > l.namesMemory:
			if err := s.addRun(l.space); err != nil {
				return s, err
			}
		}
	}
	return s, ctx.Err()
}

func (s *sortedNames) close() {
	if s.runs != nil {
		s.runs.close()
	}
}

func (s *sortedNames) addRun(space *scratchSpace) error {
	if len(s.held) == 0 {
		return nil
	}
	if s.runs == nil {
		s.runs = space.newScratch()
	}
	s.starts = append(s.starts, s.runs.size)
	slices.Sort(s.held)
	for _, name := range s.held {
		if _, err := s.runs.addRow(1, name, nil); err != nil {
			return err
		}
	}
	s.held, s.memory = nil, 0
	_, err := s.runs.addRow(0, "", nil)
	return err
}

// eachBatch visits each name once, although a directory that changes can list one twice.
func (s *sortedNames) eachBatch(size int, visit func(names []string) error) error {
	if s.runs != nil {
		return s.mergeRuns(size, visit)
	}
	for batch := range slices.Chunk(slices.Compact(s.held), size) {
		if err := visit(batch); err != nil {
			return err
		}
	}
	return nil
}

func (s *sortedNames) mergeRuns(size int, visit func(names []string) error) error {
	var batch []string
	var queue []*cursor // by their next names, the smallest last
	enqueue := func(run *cursor) {
		i, _ := slices.BinarySearchFunc(queue, run, func(a, b *cursor) int { return strings.Compare(b.name, a.name) })
		queue = slices.Insert(queue, i, run)
	}
	for _, start := range s.starts {
		run, err := s.runs.cursorAt(start)
		if err != nil {
			return err
		}
		enqueue(run)
	}
	for previous := ""; len(queue) > 0; {
		run := queue[len(queue)-1]
		queue = queue[:len(queue)-1]
		if len(batch) == size {
			if err := visit(batch); err != nil {
				return err
			}
			batch = batch[:0]
		}
		if run.name != previous {
			batch = append(batch, run.name)
		}
		previous = run.name
		if err := run.advance(); err != nil {
			return err
		}
		if run.depth == 1 {
			enqueue(run)
		}
	}
	return visit(batch)
}
