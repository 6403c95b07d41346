package firewall

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// iptables-legacy announces no changes, so it is polled. Reading takes two system calls and no
// lock; only changes run the program. The layouts are those of linux/netfilter_ipv4/ip_tables.h
// and linux/netfilter_ipv6/ip6_tables.h.

const (
	getInfo, getEntries = 64, 65

	entriesHeader = 40 // struct ipt_get_entries
	extensionSize = 32 // the header of a match or target
)

// legacy is what differs between the two families.
type legacy struct {
	program, names string
	family, level  int
	entrySize      int  // struct ipt_entry
	selectorSize   int  // its addresses, interfaces and protocol, after which its flags follow
	fragments      byte // the flag that matches fragments
	offsetsAt      int  // of the target and of the next entry
}

var (
	legacy4 = &legacy{program: "iptables", names: "ip_tables_names", family: unix.AF_INET, level: unix.IPPROTO_IP, entrySize: 112, selectorSize: 82, fragments: 1, offsetsAt: 88}
	legacy6 = &legacy{program: "ip6tables", names: "ip6_tables_names", family: unix.AF_INET6, level: unix.IPPROTO_IPV6, entrySize: 168, selectorSize: 131, offsetsAt: 140}
)

// legacyInfo is struct ipt_getinfo.
type legacyInfo struct {
	Name          [32]byte
	Hooks         uint32
	First, Policy [5]uint32 // offsets of entries, by hook
	Entries, Size uint32
}

func (l *legacy) getsockopt(fd, option int, value unsafe.Pointer, size uint32) error {
	if _, _, errno := unix.Syscall6(unix.SYS_GETSOCKOPT, uintptr(fd), uintptr(l.level), uintptr(option), uintptr(value), uintptr(unsafe.Pointer(&size)), 0); errno != 0 {
		return errno
	}
	return nil
}

func (l *legacy) read() ([]*table, error) {
	// Asking for a table that is not loaded would load it.
	names, err := os.ReadFile("/proc/thread-self/net/" + l.names)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	if !slices.Contains(strings.Fields(string(names)), "filter") {
		return nil, nil
	}
	fd, err := unix.Socket(l.family, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if errors.Is(err, unix.EAFNOSUPPORT) {
		return nil, nil // the kernel was booted without IPv6
	}
	if err != nil {
		return nil, err
	}
	defer unix.Close(fd)
	var info legacyInfo
	copy(info.Name[:], "filter")
	if err := l.getsockopt(fd, getInfo, unsafe.Pointer(&info), uint32(unsafe.Sizeof(info))); err != nil {
		return nil, err
	}
	data := make([]byte, entriesHeader+info.Size)
	binary.NativeEndian.PutUint32(data[copy(data, info.Name[:]):], info.Size)
	if err := l.getsockopt(fd, getEntries, unsafe.Pointer(&data[0]), uint32(len(data))); err != nil {
		return nil, err
	}
	t, err := l.parse(&info, data[entriesHeader:])
	if err != nil {
		return nil, err
	}
	t.editor, t.locked = iptables(l.program+"-legacy"), "the program "+l.program+"-legacy is not in the agent's PATH"
	if _, err := exec.LookPath(l.program + "-legacy"); err == nil {
		t.locked = ""
	} else if path, err := exec.LookPath(l.program); err == nil {
		if path, err = filepath.EvalSymlinks(path); err == nil && !strings.Contains(filepath.Base(path), "nft") {
			t.editor, t.locked = iptables(l.program), "" // before version 1.8
		}
	}
	return []*table{t}, nil
}

var errEntry = errors.New("malformed entry")

// parse names user-defined chains by their offsets, as jumps do.
func (l *legacy) parse(info *legacyInfo, data []byte) (*table, error) {
	t := &table{name: l.program + "-legacy filter", ipv6: l == legacy6, chains: map[string][]rule{}, names: map[string]string{}}
	chain, policyAt := "", -1
	for at := 0; at < len(data); {
		r, target, size, err := l.parseEntry(data[at:])
		if err != nil {
			return nil, err
		}
		for number, hook := range hooks {
			if at == int(info.First[number]) {
				chain, policyAt = strings.ToUpper(hook), int(info.Policy[number])
			}
		}
		switch {
		case target == "ERROR": // the head of a user-defined chain
			chain = strconv.Itoa(at + size)
			t.names[chain] = unix.ByteSliceToString(r.raw[size-extensionSize:]) // struct xt_error_target ends with it
		case at == policyAt:
			t.bases = append(t.bases, base{name: chain, hook: strings.ToLower(chain), drops: r.verdict == deny})
		case target == "RETURN" && !r.conditional && !r.limited && at > policyAt:
			chain = "" // the end of a user-defined chain
		default:
			t.chains[chain] = append(t.chains[chain], r)
		}
		at += size
	}
	return t, nil
}

func (l *legacy) parseEntry(e []byte) (r rule, target string, size int, err error) {
	if len(e) < l.entrySize {
		return r, "", 0, errEntry
	}
	targetAt, size := int(binary.NativeEndian.Uint16(e[l.offsetsAt:])), int(binary.NativeEndian.Uint16(e[l.offsetsAt+2:]))
	if targetAt < l.entrySize || targetAt+extensionSize > size || size > len(e) {
		return r, "", 0, errEntry
	}
	r.raw = e[:size]
	r.conditional = len(bytes.Trim(e[:l.selectorSize], "\x00")) > 0 || e[l.selectorSize]&l.fragments != 0
	name := func(extension []byte) string { return unix.ByteSliceToString(extension[2 : extensionSize-1]) }
	for m := e[l.entrySize:targetAt]; len(m) >= extensionSize; {
		n := int(binary.NativeEndian.Uint16(m))
		if n < extensionSize || n > len(m) {
			return r, "", 0, errEntry
		}
		r.addMatch(name(m), m[extensionSize:n])
		m = m[n:]
	}
	target = name(e[targetAt:])
	r.addTarget(target)
	if data := e[targetAt+extensionSize : size]; target == "" && len(data) >= 4 {
		switch code := int32(binary.NativeEndian.Uint32(data)); {
		case code >= 0:
			r.verdict, r.target = jump, strconv.Itoa(int(code))
		case code == -nfDrop-1:
			r.verdict = deny
		case code == -nfAccept-1:
			r.verdict = leave
		default:
			r.verdict, r.returns, target = leave, true, "RETURN"
		}
	}
	return r, target, size, nil
}

// addMatch and addTarget take extensions of iptables, which both backends have.
func (r *rule) addMatch(name string, info []byte) {
	switch name {
	case "comment":
		r.ours = r.ours || unix.ByteSliceToString(info) == comment
	case "limit":
		r.limited = true
	case "mark": // value, mask, not inverted
		r.conditional, r.marked = true, bytes.HasPrefix(info, slices.Concat(markBytes, markBytes, []byte{0}))
	default:
		r.conditional = true
	}
}

func (r *rule) addTarget(name string) {
	switch name {
	case "REJECT":
		r.verdict = deny
	case "LOG", "NFLOG":
		r.logs = true
	}
}

// iptables is the name of the program.
type iptables string

var acceptArgs = fmt.Sprintf("-m mark --mark %#x/%#[1]x -j ACCEPT", Mark)

func (p iptables) command(chain string) string {
	return fmt.Sprintf("%s -I %s %s", p, chain, acceptArgs)
}

// place deletes by content: a number may be another rule's by now.
func (p iptables) place(ctx context.Context, chain string, rules []rule, at int) error {
	number := at + 1
	for i, r := range rules {
		if !r.ours {
			continue
		}
		if err := p.run(ctx, "-D", chain); err != nil {
			return err
		}
		if i < at {
			number--
		}
	}
	if at == nowhere {
		return nil
	}
	return p.run(ctx, "-I", chain, strconv.Itoa(number))
}

func (p iptables) run(ctx context.Context, args ...string) error {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	args = slices.Concat(args, strings.Fields(acceptArgs), []string{"-m", "comment", "--comment", comment, "--wait"})
	if out, err := exec.CommandContext(ctx, string(p), args...).CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %s", p, err, bytes.TrimSpace(out))
	}
	return nil
}
