package runtime

import (
	"errors"
	"io/fs"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/shepherd-project/shepherd/agent/runtime/shim"
)

// numbers lists the entries of dir that are a number, ascending. A
// missing directory is empty.
func numbers(dir string) ([]int, error) {
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	var out []int
	for _, e := range entries {
		if n, err := strconv.Atoi(e.Name()); err == nil && n >= 0 {
			out = append(out, n)
		}
	}
	slices.Sort(out)
	return out, nil
}

// loggedAttempts lists the attempts that have a log in dir, ascending. A missing directory is empty.
// Rotated files count too, because the current file is missing for a moment during each rotation.
func loggedAttempts(dir string) ([]int, error) {
	entries, err := os.ReadDir(dir)
	if ignoreMissing(err) != nil {
		return nil, err
	}
	var attempts []int
	for _, e := range entries {
		name, rotation, isLog := strings.Cut(e.Name(), ".log")
		if !isLog {
			continue
		}
		if rotation != "" && !isNumber(strings.TrimPrefix(rotation, ".")) {
			continue
		}
		if attempt, err := strconv.Atoi(name); err == nil && attempt >= 0 {
			attempts = append(attempts, attempt)
		}
	}
	slices.Sort(attempts)
	return slices.Compact(attempts), nil
}

func isNumber(s string) bool {
	_, err := strconv.Atoi(s)
	return err == nil
}

// removeLog removes a log file and its rotated ones.
func removeLog(path string) error {
	rotated, err := shim.RotatedLogs(path)
	if err != nil {
		return err
	}
	errs := []error{ignoreMissing(os.Remove(path))}
	for _, n := range rotated {
		errs = append(errs, ignoreMissing(os.Remove(shim.RotatedLog(path, n))))
	}
	return errors.Join(errs...)
}

func ignoreMissing(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

func ignoreClosed(err error) error {
	if errors.Is(err, net.ErrClosed) {
		return nil
	}
	return err
}
