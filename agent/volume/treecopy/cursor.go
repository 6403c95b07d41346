package treecopy

import (
	"encoding/binary"
	"errors"
	"slices"
)

// endDepth is the depth of a cursor that has passed the last row.
const endDepth = -1

// errDamagedList is returned for a row that was not written so, as after a failed writeback.
var errDamagedList = errors.New("the temporary list of files is damaged: check the disk of the node's local volumes")

// cursor reads the rows of a scratch file. A row has a depth, a name and further fields.
//
// The rows of a tree are sorted by name, and have each directory before its entries. So two trees are
// compared by a merge join, which reads each once.
type cursor struct {
	depth int64
	name  string
	// rest has the further fields. It is valid until the cursor moves.
	rest frame

	file   *scratch
	next   int64
	buffer []byte
}

// addRow appends a row, and returns its offset.
func (s *scratch) addRow(depth int64, name string, rest fields) (int64, error) {
	const lengthSize = 4
	var buffer [300]byte // enough for a usual name
	head := fields(buffer[:lengthSize]).size(depth).text(name)
	binary.LittleEndian.PutUint32(head, uint32(len(head)-lengthSize+len(rest)))
	offset := s.size
	if err := s.writeAt(head, offset); err != nil {
		return 0, err
	}
	return offset, s.writeAt(rest, s.size)
}

func (s *scratch) cursorAt(offset int64) (*cursor, error) {
	c := &cursor{file: s, next: offset}
	return c, c.advance()
}

func (c *cursor) advance() error {
	if c.next >= c.file.size {
		c.depth = endDepth
		return nil
	}
	var header [4]byte
	if err := c.file.readAt(header[:], c.next); err != nil {
		return err
	}
	c.next += int64(len(header))
	length := int(binary.LittleEndian.Uint32(header[:]))
	if int64(length) > c.file.size-c.next {
		return errDamagedList
	}
	c.buffer = slices.Grow(c.buffer[:0], length)[:length]
	if err := c.file.readAt(c.buffer, c.next); err != nil {
		return err
	}
	c.next += int64(length)
	c.rest = frame{data: c.buffer}
	c.depth = c.rest.size()
	c.name = c.rest.text()
	if c.rest.bad {
		return errDamagedList
	}
	return nil
}

// hasEntry skips the deeper rows, and reports whether the directory with entries of that depth has another one.
func (c *cursor) hasEntry(depth int64) (bool, error) {
	for c.depth > depth {
		if err := c.advance(); err != nil {
			return false, err
		}
	}
	return c.depth == depth, nil
}

// seek skips the entries of a directory that come before a name, and reports whether the name is there.
func (c *cursor) seek(depth int64, name string) (bool, error) {
	for {
		more, err := c.hasEntry(depth)
		if !more || c.name >= name {
			return more && c.name == name, err
		}
		if err := c.advance(); err != nil {
			return false, err
		}
	}
}
