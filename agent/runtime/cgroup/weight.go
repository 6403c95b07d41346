package cgroup

import (
	"errors"
	"path/filepath"
	"strconv"
)

// Weights of CPU and I/O, on the scale of cgroup v2.
const (
	defaultWeight = 100
	lowWeight     = 25
)

// NextWeight returns the weight that a group needs in order to yield to its siblings, or to stop
// yielding. It returns 0 if the group has that weight, has one that an administrator chose, or does
// not exist.
func (g Group) NextWeight(yield bool) (int64, error) {
	from, to := int64(lowWeight), int64(defaultWeight)
	if yield {
		from, to = to, from
	}
	current, err := number(g.file(CPU, "cpu.shares", "cpu.weight"))
	if err != nil || int64(current) != g.cpuWeight(from) {
		return 0, optional(err)
	}
	return to, nil
}

// SetWeight sets the group's CPU weight. With cgroup v2 it also sets the I/O weights that the kernel has.
func (g Group) SetWeight(weight int64) error {
	if g.Unified != "" {
		value := strconv.FormatInt(weight, 10)
		if err := errors.Join(optional(g.delegate([]string{"io"})), optional(write(filepath.Join(g.Unified, "io.weight"), value)),
			optional(write(filepath.Join(g.Unified, "io.bfq.weight"), value))); err != nil {
			return err
		}
	}
	return write(g.file(CPU, "cpu.shares", "cpu.weight"), strconv.FormatInt(g.cpuWeight(weight), 10))
}

// cpuWeight converts a weight to the group's scale.
func (g Group) cpuWeight(weight int64) int64 {
	if g.Unified == "" {
		return weight * 1024 / defaultWeight
	}
	return weight
}
