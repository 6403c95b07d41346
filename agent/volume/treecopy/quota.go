package treecopy

import (
	"fmt"

	"github.com/shepherd-project/shepherd/agent/host/tree"
)

// spareInterval is how many bytes may be written between two checks of the space. A new file counts as a page.
const spareInterval = 1 << 20

// quota keeps a writer within the space that its disk can spare.
type quota struct {
	spare func() (tree.Usage, error)
	// credit is what may be written before the next check of the space.
	credit int64
}

// take fails if the disk cannot spare that many more bytes, or no inode.
func (q *quota) take(bytes int64) error {
	if q.credit -= bytes; q.credit >= 0 {
		return nil
	}
	spare, err := q.spare()
	switch {
	case err != nil:
		return err
	case spare.Bytes < bytes:
		return fmt.Errorf("%w: the disk is nearly full; free some space there", ErrNoSpace)
	case spare.Files < 1:
		return fmt.Errorf("%w: the disk has nearly no free inodes; delete files there", ErrNoSpace)
	}
	q.credit = min(spareInterval, spare.Bytes-bytes, min(spare.Files-1, spareInterval)*pageSize)
	return nil
}

// lastPassMargin is what a receiver's list leaves to the data. Without it, the last pass could lack the space that
// the list has taken, after the pods have stopped.
const lastPassMargin = 256 << 20

// leaving returns a spare function that keeps so many bytes back.
func leaving(bytes int64, spare func() (tree.Usage, error)) func() (tree.Usage, error) {
	return func() (tree.Usage, error) {
		usage, err := spare()
		usage.Bytes -= bytes
		return usage, err
	}
}
