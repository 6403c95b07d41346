package storage

import (
	"bytes"
	"errors"
	"io"
	"os"
	"syscall"
)

// largestJournal is the size of a journal with a ring of ringBlocks, in bytes.
const largestJournal = (markBlocks + ringBlocks) * blockSize

// unreadableBlock stands for a block that the disk does not return. No checksum fits it, so it counts as garbled.
var unreadableBlock = bytes.Repeat([]byte("unreadable block"), blockSize/16)

// isUnreadable reports whether the error of a read is about the blocks that were read.
func isUnreadable(err error) bool {
	return errors.Is(err, syscall.EIO) || errors.Is(err, syscall.EBADMSG)
}

// readJournal returns the content of a journal, with unreadableBlock for each block that fails.
// Of a file that is too long it returns only enough to show that.
func readJournal(path string) ([]byte, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close() // read-only
	info, err := file.Stat()
	if err != nil {
		return nil, err
	}
	content := make([]byte, min(info.Size(), largestJournal+blockSize))
	n, err := file.ReadAt(content, 0)
	switch {
	case err == nil, errors.Is(err, io.EOF):
		return content[:n], nil
	case !isUnreadable(err):
		return nil, err
	}
	readSingly(file)
	for at := n - n%blockSize; at < len(content); at += blockSize {
		block := content[at:min(at+blockSize, len(content))]
		if _, err := file.ReadAt(block, int64(at)); isUnreadable(err) || errors.Is(err, io.EOF) {
			copy(block, unreadableBlock)
		} else if err != nil {
			return nil, err
		}
	}
	return content, nil
}
