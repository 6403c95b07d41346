package imageformat

import (
	"bufio"
	"bytes"
	"compress/bzip2"
	"compress/gzip"
	"errors"
	"fmt"
	"io"

	"github.com/klauspost/compress/zstd"
	"github.com/ulikunitz/xz"
)

// How far a stream may refer back, in bytes. The decoder allocates that much.
const (
	MaxWindow     = 32 << 20 // zstd
	maxDictionary = 64 << 20 // xz -9
)

// Decompress recognises gzip, zstd, xz and bzip2 by their first bytes.
func Decompress(r io.Reader) (io.Reader, func(), error) {
	br := bufio.NewReaderSize(r, 64<<10)
	magic, err := br.Peek(10)
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, nil, fmt.Errorf("read archive: %w", err)
	}
	at := func(offset int, s string) bool {
		return len(magic) > offset && bytes.HasPrefix(magic[offset:], []byte(s))
	}
	switch {
	case at(0, "\x1f\x8b"):
		z, err := gzip.NewReader(br)
		if err != nil {
			return nil, nil, fmt.Errorf("%w: gzip: %w", ErrArchive, err)
		}
		return z, func() { z.Close() }, nil
	case at(0, "\x28\xb5\x2f\xfd"), at(1, "\x2a\x4d\x18") && magic[0]&0xf0 == 0x50: // a skippable frame may come first
		z, err := zstd.NewReader(br, zstd.WithDecoderConcurrency(1), zstd.WithDecoderLowmem(true), zstd.WithDecoderMaxWindow(MaxWindow))
		if err != nil {
			return nil, nil, fmt.Errorf("%w: zstd: %w", ErrArchive, err)
		}
		return z, z.Close, nil
	case at(0, "\xfd7zXZ\x00"):
		z, err := xz.ReaderConfig{DictCap: maxDictionary}.NewReader(br)
		if err != nil {
			return nil, nil, fmt.Errorf("%w: xz: %w", ErrArchive, err)
		}
		return z, func() {}, nil
	case at(0, "BZh") && at(4, "1AY&SY"): // a plain tar begins with a file name, which may be BZh
		return bzip2.NewReader(br), func() {}, nil
	case at(0, "PK\x03\x04"):
		return nil, nil, fmt.Errorf("%w: it is a zip file: extract the tar archive from it first", ErrArchive)
	}
	return br, func() {}, nil
}
