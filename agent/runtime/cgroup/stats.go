package cgroup

import (
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"
)

// OOMKills counts the processes of this group (not of those below it on v1)
// that the kernel killed for memory.
func (g Group) OOMKills() (uint64, error) {
	dir, file := g.Unified, "memory.events"
	if dir == "" {
		dir, file = controllerDir(g.V1, "memory"), "memory.oom_control"
	}
	n, err := field(filepath.Join(dir, file), "oom_kill")
	if err != nil {
		return 0, fmt.Errorf("count OOM kills: %w", err)
	}
	return n, nil
}

// Stats reads the group's counters.
func (g Group) Stats() (Stats, error) {
	s := Stats{Time: time.Now()}
	var errs []error
	get := func(n uint64, err error) uint64 {
		errs = append(errs, err)
		return n
	}
	lines := func(path string) map[string]uint64 {
		all, err := fields(path)
		errs = append(errs, err)
		return all
	}
	var cpu, memory map[string]uint64
	var of string // what begins the names of counts with all groups below
	if dir := g.Unified; dir != "" {
		cpu, memory = lines(filepath.Join(dir, "cpu.stat")), lines(filepath.Join(dir, "memory.stat"))
		s.CPUUsage = time.Duration(cpu["usage_usec"]) * time.Microsecond
		s.MemoryUsage = get(number(filepath.Join(dir, "memory.current")))
		s.MemoryLimit = get(number(filepath.Join(dir, "memory.max")))
		s.Pids = get(number(filepath.Join(dir, "pids.current")))
		s.MemoryAnonymous, s.MemoryCache = memory["anon"], memory["file"]
		if swap, err := number(filepath.Join(dir, "memory.swap.current")); !errors.Is(err, fs.ErrNotExist) {
			s.MemorySwap = get(swap, err)
		}
	} else {
		mem := controllerDir(g.V1, "memory")
		if acct := controllerDir(g.V1, "cpuacct"); acct != "" {
			s.CPUUsage = time.Duration(get(number(filepath.Join(acct, "cpuacct.usage"))))
		}
		if dir := controllerDir(g.V1, "cpu"); dir != "" {
			cpu = lines(filepath.Join(dir, "cpu.stat"))
		}
		memory, of = lines(filepath.Join(mem, "memory.stat")), "total_"
		s.MemoryUsage = get(number(filepath.Join(mem, "memory.usage_in_bytes")))
		s.MemoryLimit = get(number(filepath.Join(mem, "memory.limit_in_bytes")))
		s.Pids = get(number(filepath.Join(controllerDir(g.V1, "pids"), "pids.current")))
		s.MemoryAnonymous, s.MemoryCache, s.MemorySwap = memory["total_rss"], memory["total_cache"], memory["total_swap"]
	}
	if s.MemoryLimit > math.MaxInt64/2 { // v1 says "none" with a huge number
		s.MemoryLimit = 0
	}
	s.CPUPeriods, s.CPUThrottled = cpu["nr_periods"], cpu["nr_throttled"]
	s.MemoryWorkingSet = s.MemoryUsage - min(memory[of+"inactive_file"], s.MemoryUsage)
	s.MemoryHeld = s.MemoryWorkingSet - min(memory[of+"active_file"], s.MemoryWorkingSet)
	s.OOMKills = get(g.OOMKills())
	if err := errors.Join(errs...); err != nil {
		return Stats{}, fmt.Errorf("read cgroup: %w", err)
	}
	return s, nil
}

// number reads a file with one number; "max" is the highest.
func number(path string) (uint64, error) {
	b, err := os.ReadFile(path)
	if err != nil {
		return 0, err
	}
	text := strings.TrimSpace(string(b))
	if text == "max" {
		return math.MaxUint64, nil
	}
	return strconv.ParseUint(text, 10, 64)
}

// field is one of fields. A missing line is an error.
func field(path, name string) (uint64, error) {
	all, err := fields(path)
	n, ok := all[name]
	if err == nil && !ok {
		err = &fs.PathError{Op: "find " + name + " in", Path: path, Err: fs.ErrNotExist}
	}
	return n, err
}

// fields reads a file of lines "name value". Values that are no numbers are left out.
func fields(path string) (map[string]uint64, error) {
	data, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	all := map[string]uint64{}
	for line := range strings.Lines(string(data)) {
		name, value, _ := strings.Cut(strings.TrimSpace(line), " ")
		if n, err := strconv.ParseUint(value, 10, 64); err == nil {
			all[name] = n
		}
	}
	return all, nil
}
