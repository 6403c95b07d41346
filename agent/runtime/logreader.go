package runtime

import (
	"bufio"
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"time"
)

// followEvery is how often a followed log is looked at while it is silent.
const followEvery = 100 * time.Millisecond

// logReader turns the CRI lines of one attempt's files into what the container
// wrote. Read is one goroutine's; Close may come from another.
type logReader struct {
	ctx      context.Context
	cancel   context.CancelFunc
	path     string
	o        LogOptions
	ended    func() bool
	shimDied func() bool // may be nil

	mu      sync.Mutex // held while reading
	files   []*os.File // not read to their end, oldest first
	in      *bufio.Reader
	line    []byte // a line whose end has not come yet
	partial bool   // the last line out was cut
	out     []byte // the rest of text that Read has not returned yet
	text    []byte // the last line, formatted
	left    int64  // of LimitBytes
	err     error
	skip    [2]int // records of each stream before the tail
	number  int    // lastNumber of files
	gap     bool
}

func newLogReader(ctx context.Context, path string, files []*os.File, o LogOptions, ended func() bool) *logReader {
	l := &logReader{path: path, files: files, o: o, ended: ended, left: o.LimitBytes, number: lastNumber(files)}
	l.ctx, l.cancel = context.WithCancel(ctx)
	l.in = bufio.NewReaderSize(files[0], 64<<10)
	return l
}

// Read implements io.Reader.
func (l *logReader) Read(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for len(l.out) == 0 {
		if l.err == nil {
			l.err = l.advance()
		}
		if l.err != nil && len(l.out) == 0 {
			return 0, l.err
		}
	}
	n := 0
	for len(l.out) > 0 && n < len(p) {
		copied := copy(p[n:], l.out)
		n, l.out = n+copied, l.out[copied:]
		l.readBuffered()
	}
	return n, nil
}

// readBuffered fills an empty out from the lines that need no system call.
func (l *logReader) readBuffered() {
	for len(l.out) == 0 && l.err == nil && !l.isAtLimit() && l.in.Buffered() > 0 {
		if err := l.readLine(); err != io.EOF {
			l.err = err
		}
	}
}

func (l *logReader) isAtLimit() bool { return l.o.LimitBytes > 0 && l.left <= 0 }

// Close ends a Read that waits.
func (l *logReader) Close() error {
	l.cancel()
	l.mu.Lock()
	defer l.mu.Unlock()
	closeFiles(l.files)
	l.files = nil
	if l.err == nil {
		l.err = os.ErrClosed
	}
	return nil
}

// advance reads one line into out, or waits for one.
func (l *logReader) advance() error {
	if err := l.ctx.Err(); err != nil {
		return err
	}
	if l.isAtLimit() {
		return io.EOF
	}
	if err := l.readLine(); err != io.EOF {
		return err
	}
	// Asked before reading again: what was written before the end is then seen.
	ended := l.ended()
	rotated := len(l.files) > 1 || l.isRotated()
	err := l.readLine()
	if err != io.EOF {
		return err
	}
	switch {
	case len(l.files) > 1:
		closeFiles(l.files[:1])
		l.files = l.files[1:]
		l.in.Reset(l.files[0])
		l.line = nil
	case rotated && l.o.Follow:
		return l.reopen()
	case ended || !l.o.Follow:
		return io.EOF
	default:
		select {
		case <-l.ctx.Done():
			return l.ctx.Err()
		case <-time.After(followEvery):
		}
	}
	return nil
}

// readLine consumes one line; io.EOF when the file has none that is complete.
func (l *logReader) readLine() error {
	chunk, err := l.in.ReadSlice('\n')
	l.line = append(l.line, chunk...)
	if err == bufio.ErrBufferFull {
		return nil
	}
	if err != nil {
		return err
	}
	l.emit(l.line)
	l.line = l.line[:0]
	return nil
}

// emit formats one CRI line: TIME SP STREAM SP TAG SP TEXT NL.
func (l *logReader) emit(line []byte) {
	r, ok := parseRecord(line)
	if !ok {
		return
	}
	if l.skip[r.stream] > 0 {
		l.skip[r.stream]--
		return
	}
	stamp, text := r.stamp, r.text
	if !l.o.SinceTime.IsZero() {
		t, err := time.Parse(time.RFC3339Nano, string(stamp))
		if err != nil || t.Before(l.o.SinceTime) {
			return
		}
	}
	l.out = l.text[:0]
	if l.o.Timestamps && !l.partial {
		l.out = append(append(l.out, stamp...), ' ')
	}
	if l.partial = r.partial; l.partial {
		text = text[:len(text)-1]
	}
	l.out = append(l.out, text...)
	l.text = l.out
	if l.o.LimitBytes > 0 {
		l.out = l.out[:min(int64(len(l.out)), l.left)]
		l.left -= int64(len(l.out))
	}
}

// isRotated tells whether the file that is read last is not the current one.
func (l *logReader) isRotated() bool {
	mine, err := l.files[len(l.files)-1].Stat()
	if err != nil {
		return false
	}
	now, err := os.Stat(l.path)
	return err == nil && !os.SameFile(mine, now)
}

// reopen continues with the files that came after the one read to its end. If
// that has been removed, all that are left are newer.
func (l *logReader) reopen() error {
	mine, err := l.files[0].Stat()
	if err != nil {
		return err
	}
	files, err := openLogFiles(l.path)
	if err != nil {
		return err
	}
	l.gap = l.gap || rotationNumber(files[0]) > l.number+1
	l.number = lastNumber(files)
	for i, f := range files {
		st, err := f.Stat()
		if err != nil {
			closeFiles(files)
			return err
		}
		if os.SameFile(mine, st) {
			closeFiles(files[:i+1])
			files = files[i+1:]
			break
		}
	}
	if len(files) == 0 {
		return nil // between rename and creation: look again
	}
	closeFiles(l.files)
	l.files = files
	l.in.Reset(files[0])
	l.line = nil
	return nil
}

// Lost says why output is missing from what was read so far; nil if none is.
func (l *logReader) Lost() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case l.gap:
		return errors.New("log files were rotated away before they were read")
	case l.err == io.EOF && l.shimDied != nil && l.shimDied():
		return errors.New("the pod's shim died while its log was followed")
	}
	return nil
}

// rotationNumber is the N of NAME.log.N; 0 for the current file.
func rotationNumber(f *os.File) int {
	n, _ := strconv.Atoi(strings.TrimPrefix(filepath.Ext(f.Name()), ".")) // "log" is no number
	return n
}

// lastNumber is the number that the last of the files has, or will get when it is rotated.
func lastNumber(files []*os.File) (n int) {
	for _, f := range files {
		n = max(n+1, rotationNumber(f))
	}
	return n
}
