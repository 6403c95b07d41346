package shim

import (
	"fmt"
	"strconv"

	"golang.org/x/sys/unix"
)

// openTerminal makes a terminal of the container's own devpts the standard
// streams, sends its other side to the shim, and returns its path.
func openTerminal(conn line, files containerFiles, size Winsize) (string, error) {
	master, err := files.openDevice("/dev/pts/ptmx", 5, 2)
	if err != nil {
		return "", err
	}
	defer unix.Close(master)
	if err := unix.IoctlSetPointerInt(master, unix.TIOCSPTLCK, 0); err != nil {
		return "", fmt.Errorf("unlock terminal: %w", err)
	}
	n, err := unix.IoctlGetInt(master, unix.TIOCGPTN)
	if err != nil {
		return "", fmt.Errorf("name terminal: %w", err)
	}
	// By the descriptor: at the path may lie something else.
	slave, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(master), unix.TIOCGPTPEER, unix.O_RDWR|unix.O_NOCTTY|unix.O_CLOEXEC)
	if errno != 0 {
		return "", fmt.Errorf("open terminal: %w", errno)
	}
	defer unix.Close(int(slave))
	if err := setWinsize(int(slave), size); err != nil {
		return "", err
	}
	if err := conn.sendFD(TypeTerminal, master); err != nil {
		return "", err
	}
	for fd := range 3 {
		if err := unix.Dup3(int(slave), fd, 0); err != nil {
			return "", fmt.Errorf("dup: %w", err)
		}
	}
	return "/dev/pts/" + strconv.Itoa(n), nil
}

func setWinsize(fd int, size Winsize) error {
	if size.Rows == 0 || size.Cols == 0 {
		return nil
	}
	ws := unix.Winsize{Row: size.Rows, Col: size.Cols}
	if err := unix.IoctlSetWinsize(fd, unix.TIOCSWINSZ, &ws); err != nil {
		return fmt.Errorf("set terminal size: %w", err)
	}
	return nil
}
