package main

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"syscall"
	"unsafe"
)

// ask observes one thing about the container, and answers in one line.
func ask(q []string) any {
	switch q[0] {
	case "read":
		b, err := os.ReadFile(q[1])
		if err != nil {
			return err
		}
		return strings.Join(strings.Fields(string(b)), " ")
	case "write":
		if err := os.WriteFile(q[1], []byte(strings.Join(q[2:], " ")), 0o644); err != nil {
			return err.(*os.PathError).Err
		}
		return nil
	case "rename":
		return os.Rename(q[1], q[2])
	case "allocate": // PATH MIB
		fd, err := syscall.Open(q[1], syscall.O_CREAT|syscall.O_RDWR, 0o644)
		if err != nil {
			return err
		}
		defer syscall.Close(fd)
		size, err := strconv.ParseInt(q[2], 10, 64)
		if err != nil {
			return err
		}
		for {
			if err := syscall.Fallocate(fd, 0, 0, size<<20); err != syscall.EINTR {
				return err
			}
		}
	case "owner":
		var st syscall.Stat_t
		if err := syscall.Stat(q[1], &st); err != nil {
			return err
		}
		return fmt.Sprintf("%d:%d", st.Uid, st.Gid)
	case "readlink":
		to, _ := os.Readlink(q[1])
		return to
	case "ids":
		groups, _ := os.Getgroups()
		return fmt.Sprint(os.Getuid(), os.Getgid(), groups)
	case "mount":
		return syscall.Mount("tmpfs", q[1], "tmpfs", 0, "")
	case "unmount":
		return syscall.Unmount(q[1], syscall.MNT_DETACH)
	case "writable":
		return syscall.Mount("", q[1], "", syscall.MS_REMOUNT|syscall.MS_BIND|syscall.MS_NODEV|syscall.MS_NOSUID|syscall.MS_NOEXEC, "")
	case "hostname":
		return syscall.Sethostname([]byte(q[1]))
	case "port80", "mtu":
		fd, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM, 0)
		if err != nil {
			return err
		}
		defer syscall.Close(fd)
		if q[0] == "port80" {
			return syscall.Bind(fd, &syscall.SockaddrInet4{Port: 80})
		}
		request := [40]byte{'l', 'o', 17: 8} // 2048
		_, _, errno := syscall.Syscall(syscall.SYS_IOCTL, uintptr(fd), syscall.SIOCSIFMTU, uintptr(unsafe.Pointer(&request)))
		return errno
	case "call": // NUMBER ARGUMENT...
		var n [7]uintptr
		for i, text := range q[1:] {
			v, _ := strconv.ParseUint(text, 0, 64)
			n[i] = uintptr(v)
		}
		_, _, errno := syscall.Syscall6(n[0], n[1], n[2], n[3], n[4], n[5], n[6])
		return int(errno)
	}
	return "unknown question"
}
