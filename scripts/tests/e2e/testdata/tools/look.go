package main

import (
	"fmt"
	"os"
	"strconv"
	"strings"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// look answers a question about the container that this program runs in.
func look(question string) (answer any) {
	about, what, _ := strings.Cut(question, " ")
	switch about {
	case "say":
		return what
	case "env":
		return os.Getenv(what)
	case "user":
		return fmt.Sprintf("%d:%d", os.Getuid(), os.Getgid())
	case "file": // its mode and its content
		text, err := os.ReadFile(what)
		if err != nil {
			return err
		}
		info, err := os.Stat(what)
		if err != nil {
			return err
		}
		return fmt.Sprintf("%o %s", info.Mode().Perm(), text)
	case "put":
		return os.WriteFile(what, []byte("new"), 0o600)
	case "make": // MODE PATH
		text, path, _ := strings.Cut(what, " ")
		mode, err := strconv.ParseUint(text, 8, 32)
		if err == nil {
			err = os.WriteFile(path, []byte("new"), 0o600)
		}
		if err == nil {
			err = os.Chmod(path, os.FileMode(mode))
		}
		if err != nil {
			return err
		}
		return look("file " + path)
	case "tmpfs":
		var fs unix.Statfs_t
		if err := unix.Statfs(what, &fs); err != nil {
			return err
		}
		return fs.Type == unix.TMPFS_MAGIC
	case "flags": // of a mount
		var fs unix.Statfs_t
		if err := unix.Statfs(what, &fs); err != nil {
			return err
		}
		return fmt.Sprintf("noexec=%t nosuid=%t nodev=%t", fs.Flags&unix.ST_NOEXEC != 0, fs.Flags&unix.ST_NOSUID != 0, fs.Flags&unix.ST_NODEV != 0)
	case "link": // whether this program may change one
		link, err := netlink.LinkByName("lo")
		if err != nil {
			return err
		}
		return netlink.LinkSetMTU(link, 1500)
	}
	return "what is " + about + "?"
}
