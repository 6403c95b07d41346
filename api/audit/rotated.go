package audit

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
)

// rotated is a file that begins anew when it is full. It belongs to one goroutine.
type rotated struct {
	Config
	file *os.File // nil after an error
	size int64
}

// open continues the file that is there. Only its owner may read it.
func (r *rotated) open() error {
	file, err := os.OpenFile(r.File, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return fmt.Errorf("open the audit log: %w", err)
	}
	info, err := file.Stat()
	if err == nil && info.Mode().IsRegular() {
		err = file.Chmod(0o600)
	}
	if err != nil {
		return errors.Join(fmt.Errorf("open the audit log: %w", err), file.Close())
	}
	r.file, r.size = file, info.Size()
	return nil
}

func (r *rotated) write(line []byte) error {
	if r.file != nil && r.size > 0 && r.size+int64(len(line)) > r.MaxBytes {
		if err := r.turn(); err != nil {
			return err
		}
	}
	if r.file == nil {
		if err := r.open(); err != nil {
			return err
		}
	}
	n, err := r.file.Write(line)
	r.size += int64(n)
	if err != nil && n > 0 { // half a line would spoil the next one
		_, _ = r.file.Write([]byte("\n"))
	}
	return err
}

// turn moves each part to the next number, and the oldest one out.
func (r *rotated) turn() error {
	if err := r.close(); err != nil {
		return err
	}
	part := func(i int) string {
		if i == 0 {
			return r.File
		}
		return fmt.Sprintf("%s.%d", r.File, i)
	}
	if err := os.Remove(part(r.Keep)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("remove the oldest audit log file: %w", err)
	}
	for i := r.Keep - 1; i >= 0; i-- {
		if err := os.Rename(part(i), part(i+1)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("rotate the audit log: %w", err)
		}
	}
	return nil
}

func (r *rotated) close() error {
	if r.file == nil {
		return nil
	}
	file := r.file
	r.file = nil
	if err := file.Close(); err != nil {
		return fmt.Errorf("close the audit log: %w", err)
	}
	return nil
}
