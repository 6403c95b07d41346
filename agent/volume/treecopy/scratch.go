package treecopy

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/hashicorp/golang-lru/v2/simplelru"
	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/host/tree"
	"github.com/shepherd-project/shepherd/api/base/input"
)

// cachedPages is how many pages of its scratch files one end of a session keeps in memory.
const cachedPages = 8 << 20 / pageSize

// scratchSpace is a write-back LRU cache for the scratch files of one end of a session. They have all state that
// grows with the trees, so the session's memory does not grow. The state of small trees never reaches the disk.
//
// A volume often moves because its disk is full. So a page that the disk refuses stays in memory, up to a limit.
type scratchSpace struct {
	dir   string
	quota quota
	cache *simplelru.LRU[pageID, *page]
	// capacity is that of the cache. overflow counts the pages that the disk has refused.
	capacity, overflow, maxOverflow int
}

type pageID struct {
	owner *scratch
	index int64
}

type page struct {
	pageID
	dirty bool
	data  *[pageSize]byte
}

func newScratchSpace(dir string, spare func() (tree.Usage, error), memoryLimit int64) (*scratchSpace, error) {
	cache, err := simplelru.NewLRU[pageID, *page](cachedPages, nil)
	if err != nil {
		return nil, err
	}
	return &scratchSpace{
		dir: dir, quota: quota{spare: spare}, cache: cache, capacity: cachedPages, maxOverflow: int(memoryLimit / pageSize),
	}, nil
}

// freePage returns a page that is not in the cache, with any content.
func (s *scratchSpace) freePage() (*page, error) {
	if s.cache.Len() < s.capacity {
		return &page{data: new([pageSize]byte)}, nil
	}
	_, p, _ := s.cache.RemoveOldest()
	if p.owner.latest == p {
		p.owner.latest = nil
	}
	if !p.dirty {
		return p, nil
	}
	err := p.owner.store(p)
	if err == nil {
		return p, nil
	}
	p.owner.overflow[p.index] = p
	if s.overflow++; s.overflow > s.maxOverflow {
		return nil, s.explainOverflow(err)
	}
	return &page{data: new([pageSize]byte)}, nil
}

// explainOverflow returns a pathError, and only quotes the cause. So no file in the trees gets the blame.
func (s *scratchSpace) explainOverflow(cause error) error {
	limit := int64(s.maxOverflow) * pageSize
	var amount string
	if spare, err := s.quota.spare(); err == nil && spare.Bytes < pageSize {
		amount = fmt.Sprintf(" (more than %s)", input.FormatSize(limit-spare.Bytes))
	}
	return pathError{fmt.Errorf("%w: the list of files exceeds %d MiB of memory, and cannot be written to %s: %v%s",
		ErrTooLarge, limit>>20, s.dir, cause, amount)}
}

// scratch is a temporary file without a name, so a crash leaves nothing behind. What was never written reads as zeros.
type scratch struct {
	space *scratchSpace
	file  *os.File // nil until a page leaves the cache
	// size is the end of the last byte that was written. stored is the same for the file.
	size, stored int64
	overflow     map[int64]*page
	// latest saves the lookup of the page that was used last. It may be nil.
	latest *page
}

func (s *scratchSpace) newScratch() *scratch { return &scratch{space: s, overflow: map[int64]*page{}} }

func (s *scratch) close() {
	for index := int64(0); index*pageSize < s.size; index++ {
		s.space.cache.Remove(pageID{s, index})
	}
	s.space.overflow -= len(s.overflow)
	if s.file != nil {
		s.file.Close() // its content is no longer needed
	}
	*s = scratch{}
}

func (s *scratch) store(p *page) error {
	end := (p.index + 1) * pageSize
	if err := s.space.quota.take(max(end-s.stored, 0)); err != nil {
		return err
	}
	if s.file == nil {
		file, err := os.OpenFile(s.space.dir, os.O_RDWR|unix.O_TMPFILE, 0o600)
		if err != nil {
			return err
		}
		s.file = file
	}
	if _, err := s.file.WriteAt(p.data[:], p.index*pageSize); err != nil {
		return err
	}
	s.stored = max(s.stored, end)
	return nil
}

// page returns a page that is valid until the next use of any scratch file.
func (s *scratch) page(index int64) (*page, error) {
	if s.latest != nil && s.latest.index == index {
		return s.latest, nil
	}
	p, found := s.space.cache.Get(pageID{s, index})
	if !found {
		p, found = s.overflow[index]
	}
	if !found {
		var err error
		if p, err = s.load(index); err != nil {
			return nil, err
		}
	}
	s.latest = p
	return p, nil
}

func (s *scratch) load(index int64) (*page, error) {
	p, err := s.space.freePage()
	if err != nil {
		return nil, err
	}
	p.pageID, p.dirty = pageID{s, index}, false
	n := 0
	if index*pageSize < s.stored {
		n, err = s.file.ReadAt(p.data[:], index*pageSize)
		if err != nil && !errors.Is(err, io.EOF) {
			return nil, fmt.Errorf("read the list of files: %v", err)
		}
	}
	clear(p.data[n:])
	s.space.cache.Add(p.pageID, p)
	return p, nil
}

func (s *scratch) readAt(data []byte, offset int64) error {
	for len(data) > 0 && offset < s.size {
		p, err := s.page(offset / pageSize)
		if err != nil {
			return err
		}
		n := copy(data, p.data[offset%pageSize:])
		data = data[n:]
		offset += int64(n)
	}
	clear(data)
	return nil
}

func (s *scratch) writeAt(data []byte, offset int64) error {
	s.size = max(s.size, offset+int64(len(data)))
	for len(data) > 0 {
		p, err := s.page(offset / pageSize)
		if err != nil {
			return err
		}
		p.dirty = true
		n := copy(p.data[offset%pageSize:], data)
		data = data[n:]
		offset += int64(n)
	}
	return nil
}

// array is a scratch file of numbers, which are all 0 at first.
type array struct{ *scratch }

func (s *scratchSpace) newArray() array { return array{s.newScratch()} }

func (a array) get(index int64) (int64, error) {
	var data [8]byte
	err := a.readAt(data[:], 8*index)
	return int64(binary.LittleEndian.Uint64(data[:])), err
}

func (a array) set(index, value int64) error {
	var data [8]byte
	binary.LittleEndian.PutUint64(data[:], uint64(value))
	return a.writeAt(data[:], 8*index)
}
