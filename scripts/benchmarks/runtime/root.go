package main

import (
	"bytes"
	"debug/elf"
	"encoding/binary"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"

	"github.com/elastic/go-seccomp-bpf/arch"
)

// exits is machine code that calls exit(0).
var exits = map[string]struct {
	machine elf.Machine
	code    []byte
}{
	"amd64": {elf.EM_X86_64, []byte{0x31, 0xff, 0xb8, 0x3c, 0, 0, 0, 0x0f, 0x05}},                             // xor edi,edi; mov eax,60; syscall
	"arm64": {elf.EM_AARCH64, []byte{0x00, 0x00, 0x80, 0xd2, 0xa8, 0x0b, 0x80, 0xd2, 0x01, 0x00, 0x00, 0xd4}}, // mov x0,0; mov x8,93; svc 0
}

// makeRoot makes a root file system with a program, /true, that costs nothing
// itself: what is measured is the way to it.
func makeRoot(dir string) (string, error) {
	exit, ok := exits[runtime.GOARCH]
	if !ok {
		return "", fmt.Errorf("no program for %s", runtime.GOARCH)
	}
	const at, headers = 0x400000, 64 + 56
	var b bytes.Buffer
	ident := [elf.EI_NIDENT]byte{0x7f, 'E', 'L', 'F', byte(elf.ELFCLASS64), byte(elf.ELFDATA2LSB), byte(elf.EV_CURRENT)}
	size := uint64(headers + len(exit.code))
	for _, part := range []any{
		elf.Header64{Ident: ident, Type: uint16(elf.ET_EXEC), Machine: uint16(exit.machine), Version: uint32(elf.EV_CURRENT),
			Entry: at + headers, Phoff: 64, Ehsize: 64, Phentsize: 56, Phnum: 1},
		elf.Prog64{Type: uint32(elf.PT_LOAD), Flags: uint32(elf.PF_R | elf.PF_X), Vaddr: at, Paddr: at, Filesz: size, Memsz: size, Align: 4096},
		exit.code,
	} {
		if err := binary.Write(&b, binary.LittleEndian, part); err != nil {
			return "", err
		}
	}
	root := filepath.Join(dir, "root")
	for _, d := range []string{"proc", "sys", "dev", "etc"} { // that no peer has to make them
		if err := os.MkdirAll(filepath.Join(root, d), 0o755); err != nil {
			return "", err
		}
	}
	return root, os.WriteFile(filepath.Join(root, "true"), b.Bytes(), 0o755)
}

// runtimeSyscalls are the names that a peer's filter allows: nearly all.
func runtimeSyscalls() ([]string, error) {
	a, err := arch.GetInfo("")
	if err != nil {
		return nil, err
	}
	var names []string
	for name := range a.SyscallNames {
		if !slices.Contains([]string{"mount", "reboot", "kexec_load", "init_module", "setns", "unshare", "swapon", "ptrace"}, name) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names, nil
}
