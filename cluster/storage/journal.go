package storage

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"

	"github.com/shepherd-project/shepherd/api/base/datadir"
)

// keptBuffer is the largest buffer that a journal keeps for its next record, in bytes.
const keptBuffer = 256 << 10

// journal writes JournalFile. Its caller knows which blocks are free, and makes one call at a time.
type journal struct {
	file   *os.File
	info   os.FileInfo
	blocks uint64 // of the ring
	buffer []byte
	block  [blockSize]byte // for marks
	// copiesOnWrite is why Btrfs has refused to overwrite a new journal in place.
	copiesOnWrite error
}

// openJournal opens the file as it is.
func openJournal(path string, flag int, blocks uint64) (*journal, error) {
	file, err := os.OpenFile(path, os.O_RDWR|flag, 0o600)
	if err != nil {
		return nil, err
	}
	info, err := file.Stat()
	if err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return &journal{file: file, info: info, blocks: blocks}, nil
}

// createJournal makes the file an empty journal, whose first record follows the position. It writes every block,
// so that later syncs change no metadata and need no space. A file that exists keeps its blocks, for a disk that is full.
func createJournal(path string, start position, blocks uint64) (_ *journal, err error) {
	j, err := openJournal(path, os.O_CREATE, blocks)
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, j.file.Close())
		}
	}()
	// This also covers the rename of a new LogFile. The one before may need what is overwritten here.
	if err := syncDir(filepath.Dir(path)); err != nil {
		return nil, err
	}
	if j.copiesOnWrite, err = overwriteInPlace(j.file); err != nil {
		return nil, err
	}
	image := make([]byte, (markBlocks+blocks)*blockSize)
	for slot := range markBlocks {
		putChecked(image[slot*blockSize:], start.Journal, &mark{RingBlocks: blocks, Sequence: start.Sequence})
	}
	if _, err := j.file.WriteAt(image, 0); err != nil {
		return nil, err
	}
	if err := j.file.Truncate(int64(len(image))); err != nil {
		return nil, err
	}
	if err := j.file.Sync(); err != nil {
		return nil, err
	}
	dropRange(j.file, 0, 0) // the kernel may cache a large write in units that it writes back whole
	return j, nil
}

// append makes a change durable, and returns the position after it. After an error the record may be
// on the disk or not. The next one overwrites it, because the caller's position has not moved.
func (j *journal) append(after position, c *change) (position, error) {
	record, end := encodeRecord(j.buffer, after, c)
	if cap(record) <= keptBuffer {
		j.buffer = record
	}
	if err := j.writeRing(record, after.Block); err != nil {
		return after, datadir.DisplayError(err)
	}
	if err := syncData(j.file); err != nil {
		return after, datadir.DisplayError(err)
	}
	return end, nil
}

// diskHas syncs the file, and reports whether the disk has these bytes at a block of the ring. After a failed
// sync the page cache keeps what no later sync writes, so they are read past it.
func (j *journal) diskHas(want []byte, at uint64) (bool, error) {
	err := syncData(j.file)
	if err != nil {
		return false, datadir.DisplayError(err)
	}
	file, err := os.Open(j.file.Name())
	if err != nil {
		return false, err
	}
	defer file.Close() // read-only
	readSingly(file)
	have := make([]byte, len(want))
	err = (&journalReader{r: file, mark: mark{RingBlocks: j.blocks}}).readRing(have, at)
	if isUnreadable(err) {
		return false, nil
	}
	return bytes.Equal(have, want), err
}

func (j *journal) writeRing(blocks []byte, at uint64) error {
	at %= j.blocks
	untilEnd := min(uint64(len(blocks)), (j.blocks-at)*blockSize)
	if _, err := j.file.WriteAt(blocks[:untilEnd], int64(markBlocks+at)*blockSize); err != nil {
		return err
	}
	_, err := j.file.WriteAt(blocks[untilEnd:], markBlocks*blockSize)
	return err
}

// mark records that everything before the position is synced. See the type mark for txID and last.
func (j *journal) mark(end position, txID, last uint64) error {
	m := mark{RingBlocks: j.blocks, Sequence: end.Sequence, Change: end.Change, TxID: txID, Last: last}
	return j.writeMark(int64(end.Sequence%markBlocks), end.Journal, &m)
}

func (j *journal) writeMark(slot int64, id journalID, m *mark) error {
	putChecked(j.block[:], id, m)
	_, err := j.file.WriteAt(j.block[:], slot*blockSize)
	return err
}
