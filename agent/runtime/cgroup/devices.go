package cgroup

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"unsafe"

	"golang.org/x/sys/unix"
)

// BlockDevice is a block device that a group may open.
type BlockDevice struct {
	Number   uint64 // as st_rdev
	ReadOnly bool
}

// Grant is a device of any type that a group may open.
type Grant struct {
	Block       bool   // otherwise a character device
	Number      uint64 // as st_rdev
	Read, Write bool
}

// addTo merges the grant into an allowlist. The eBPF filter needs one rule that covers a whole access.
func (g Grant) addTo(rules []deviceRule) []deviceRule {
	rule := deviceRule{char, int32(unix.Major(g.Number)), int32(unix.Minor(g.Number)), mayMknod}
	if g.Block {
		rule.kind = block
	}
	if g.Read {
		rule.access |= mayRead
	}
	if g.Write {
		rule.access |= mayWrite
	}
	for i, r := range rules {
		if r.kind == rule.kind && r.major == rule.major && r.minor == rule.minor {
			rules[i].access |= rule.access
			return rules
		}
	}
	return append(rules, rule)
}

// deviceRule is an exception from a group's default.
type deviceRule struct {
	kind         int32 // BPF_DEVCG_DEV_*
	major, minor int32 // or anyNumber
	access       int32 // BPF_DEVCG_ACC_*
}

const (
	anyNumber = -1
	block     = unix.BPF_DEVCG_DEV_BLOCK
	char      = unix.BPF_DEVCG_DEV_CHAR
	mayMknod  = unix.BPF_DEVCG_ACC_MKNOD
	mayRead   = unix.BPF_DEVCG_ACC_READ
	mayWrite  = unix.BPF_DEVCG_ACC_WRITE
)

// standardRules allow mknod, and null, zero, full, random, urandom, tty, ptmx, net/tun and pts/*, as
// runc does. A tunnel also needs CAP_NET_ADMIN.
func standardRules() []deviceRule {
	rules := []deviceRule{{block, anyNumber, anyNumber, mayMknod}, {char, anyNumber, anyNumber, mayMknod}}
	for _, d := range [][2]int32{{1, 3}, {1, 5}, {1, 7}, {1, 8}, {1, 9}, {5, 0}, {5, 2}, {10, 200}, {136, anyNumber}} {
		rules = append(rules, deviceRule{char, d[0], d[1], mayRead | mayWrite | mayMknod})
	}
	return rules
}

// GrantDevices lets a new group open only the standard devices of a container, the block devices and the grants.
// A privileged group may open all devices, but not write to the block devices that are given as read-only.
func (g Group) GrantDevices(privileged bool, devices []BlockDevice, grants []Grant) error {
	var rules []deviceRule
	if !privileged {
		rules = standardRules()
	}
	for _, d := range devices {
		rule := deviceRule{block, int32(unix.Major(d.Number)), int32(unix.Minor(d.Number)), mayRead | mayWrite}
		switch {
		case privileged && d.ReadOnly:
			rule.access = mayWrite
		case privileged:
			continue
		case d.ReadOnly:
			rule.access = mayRead
		}
		rules = append(rules, rule)
	}
	if !privileged {
		for _, grant := range grants {
			rules = grant.addTo(rules)
		}
	}
	switch {
	case len(rules) == 0:
		return nil
	case g.Unified != "":
		return attachDeviceFilter(g.Unified, deviceFilter(privileged, rules))
	case g.Devices == "":
		return errors.New("the cgroup v1 controller devices is not mounted")
	}
	if err := writeDeviceRules(g.Devices, privileged, rules); err != nil {
		return errors.Join(err, g.rmdir(g.Devices)) // nobody may join half of the rules
	}
	return nil
}

// writeDeviceRules is for cgroup v1. With deny the rules are a denylist, otherwise an allowlist.
func writeDeviceRules(dir string, deny bool, rules []deviceRule) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	file := filepath.Join(dir, "devices.deny")
	if !deny {
		if err := write(file, "a"); err != nil {
			return err
		}
		file = filepath.Join(dir, "devices.allow")
	}
	number := func(n int32) string {
		if n == anyNumber {
			return "*"
		}
		return strconv.Itoa(int(n))
	}
	kinds := map[int32]string{block: "b", char: "c"}
	letters := map[int32]string{mayRead: "r", mayWrite: "w", mayMknod: "m"}
	for _, r := range rules {
		access := letters[r.access&mayRead] + letters[r.access&mayWrite] + letters[r.access&mayMknod]
		if err := write(file, fmt.Sprintf("%s %s:%s %s", kinds[r.kind], number(r.major), number(r.minor), access)); err != nil {
			return err
		}
	}
	return nil
}

// instruction is struct bpf_insn on a little-endian machine.
type instruction struct {
	code      uint8
	registers uint8 // source<<4 | destination
	offset    int16
	value     int32
}

// deviceFilter compiles the same rules to eBPF, for cgroup v2. The program gets a
// struct bpf_cgroup_dev_ctx {access<<16 | kind, major, minor} and returns 1 to allow.
func deviceFilter(deny bool, rules []deviceRule) []instruction {
	const (
		load    = unix.BPF_LDX | unix.BPF_MEM | unix.BPF_W
		and     = unix.BPF_ALU64 | unix.BPF_AND
		set     = unix.BPF_ALU64 | unix.BPF_MOV
		ifEqual = unix.BPF_JMP | unix.BPF_JEQ
		ifOther = unix.BPF_JMP | unix.BPF_JNE
		exit    = unix.BPF_JMP | unix.BPF_EXIT
	)
	verdict := int32(1)
	if deny {
		verdict = 0
	}
	var program []instruction
	for _, r := range rules {
		var jumps []int
		skip := func(condition uint8, field int16, mask, value int32) {
			program = append(program, instruction{load, 1<<4 | 2, 4 * field, 0}, instruction{and, 2, 0, mask}, instruction{condition, 2, 0, value})
			jumps = append(jumps, len(program)-1)
		}
		skip(ifOther, 0, 0xffff, r.kind)
		if deny {
			skip(ifEqual, 0, r.access<<16, 0)
		} else {
			skip(ifOther, 0, ^r.access<<16, 0)
		}
		for i, n := range []int32{r.major, r.minor} {
			if n != anyNumber {
				skip(ifOther, int16(1+i), -1, n)
			}
		}
		program = append(program, instruction{code: set, value: verdict}, instruction{code: exit})
		for _, at := range jumps {
			program[at].offset = int16(len(program) - at - 1)
		}
	}
	return append(program, instruction{code: set, value: 1 - verdict}, instruction{code: exit})
}

// attachDeviceFilter attaches a program to a group, for as long as the group exists.
func attachDeviceFilter(dir string, program []instruction) error {
	group, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer group.Close()
	load := struct {
		kind, count uint32
		program     *instruction
		license     *byte
	}{unix.BPF_PROG_TYPE_CGROUP_DEVICE, uint32(len(program)), &program[0], new(byte)}
	fd, errno := uintptr(0), unix.EAGAIN
	for errno == unix.EAGAIN { // a signal interrupts the verifier
		fd, _, errno = unix.Syscall(unix.SYS_BPF, unix.BPF_PROG_LOAD, uintptr(unsafe.Pointer(&load)), unsafe.Sizeof(load))
	}
	runtime.KeepAlive(program)
	if errno != 0 {
		return fmt.Errorf("load the eBPF device filter (the kernel needs CONFIG_CGROUP_BPF): %w", errno)
	}
	defer unix.Close(int(fd))
	attach := [...]uint32{uint32(group.Fd()), uint32(fd), unix.BPF_CGROUP_DEVICE, unix.BPF_F_ALLOW_MULTI}
	if _, _, errno := unix.Syscall(unix.SYS_BPF, unix.BPF_PROG_ATTACH, uintptr(unsafe.Pointer(&attach)), unsafe.Sizeof(attach)); errno != 0 {
		return fmt.Errorf("attach the eBPF device filter: %w", errno)
	}
	return nil
}
