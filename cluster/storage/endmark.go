package storage

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"os"
)

// bbolt's pages have no checksums, and freed pages keep their content. So a wrong page number
// can lead to an older version of the log, in which every entry is sound and the last ones are
// missing. The end mark shows that: it is the log's last index, with a checksum.
//
// The mark follows the fields of the newest meta page, where bbolt writes zeros and reads
// nothing. It is written after a transaction and before its acknowledgement, without an fsync of
// its own. The next transaction syncs it, so after a power cut the other meta page has the mark
// before. Any other program that writes the file erases the marks, so a mark is never too high.
const (
	endMarkOffset = pageHeader + metaSize
	endMarkSize   = 8 + sumSize
)

func endMark(txid, last uint64) []byte {
	return append(number(last), trailer(number(txid), number(last))...)
}

func endMarkAt(txid uint64, pageSize uint32) int64 {
	return int64(txid%2)*int64(pageSize) + endMarkOffset
}

// markEnd records that the log reaches at least to the index. No transaction may be writing.
func markEnd(file *os.File, last uint64) error {
	m, err := (&boltFile{r: file}).metas()
	if err != nil {
		return err
	}
	at := endMarkAt(m.txid, m.pageSize)
	if _, err := file.WriteAt(endMark(m.txid, last), at); err != nil {
		return err
	}
	startWriteback(file, at, int64(endMarkSize))
	return nil
}

// checkEndMark compares the newest mark with the last index that the walk has found.
func (b *boltFile) checkEndMark(m boltMeta) error {
	for _, txid := range []uint64{m.txid, m.txid - 1} {
		stored := make([]byte, endMarkSize)
		if _, err := b.r.ReadAt(stored, endMarkAt(txid, m.pageSize)); err != nil {
			return fmt.Errorf("read the end mark: %w", err)
		}
		marked := binary.BigEndian.Uint64(stored)
		if !bytes.Equal(stored, endMark(txid, marked)) {
			continue
		}
		if b.last < marked {
			return damaged("it ends with entry %d, but entry %d was written", b.last, marked)
		}
		return nil
	}
	return nil
}
