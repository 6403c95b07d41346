package volume

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

// readableBy7 is an ACL in the kernel's format, which lets the user 7 read a file.
const readableBy7 = "\x02\x00\x00\x00" + "\x01\x00\x06\x00\xff\xff\xff\xff" + "\x02\x00\x04\x00\x07\x00\x00\x00" +
	"\x04\x00\x00\x00\xff\xff\xff\xff" + "\x10\x00\x04\x00\xff\xff\xff\xff" + "\x20\x00\x00\x00\xff\xff\xff\xff"

// TestRsyncByTheManual runs the two commands of storage.md.
func TestRsyncByTheManual(t *testing.T) {
	page := read(t, "../../cmd/docs", "storage.md")
	page = strings.NewReplacer("/var/lib/shepherd", dataPath, "/mnt/new", "staging").Replace(page)
	commands := regexp.MustCompile(`(?m)^rsync .*`).FindAllString(page, -1)
	if len(commands) != 2 {
		t.Fatalf("storage.md has the commands %q, want two", commands)
	}

	m := newMove(t, localPath, "rsync")
	m.sh(`cd "$1"; echo old >page; touch -d @1000.1 page; echo >first; ln first second; echo >deleted
		truncate -s 16M sparse; echo >>sparse`, volumePath)
	attributes := map[string]string{"system.posix_acl_access": readableBy7, "user.note": "kept"}
	for name, value := range attributes {
		allSucceed(t, unix.Setxattr(m.dir+"/first", name, []byte(value), 0))
	}
	m.mount(newDisk, "staging") // it is too small for a file without its holes
	m.shWithRsync(commands[0])

	m.sh(`cd "$1"; echo new >page; touch -d @1000.9 page; rm deleted`, volumePath)
	m.addRow()
	m.cleanup()
	m.shWithRsync(commands[1])
	m.unmount("staging")
	m.bootWithNewDisk()
	m.wantRows()

	if got := read(t, m.mounted(), "page"); got != "new\n" {
		t.Errorf("the page that was rewritten within a second has %q", got)
	}
	if _, err := os.Stat(filepath.Join(m.mounted(), "deleted")); !isAbsent(err) {
		t.Errorf("the deleted file is back: %v", err)
	}
	if links := statOf(t, m.mounted(), "second").Nlink; links != 2 {
		t.Errorf("the file with two names has %d", links)
	}
	for name, want := range attributes {
		value := make([]byte, 100)
		size, err := unix.Getxattr(m.mounted()+"/first", name, value)
		if err != nil || string(value[:size]) != want {
			t.Errorf("the attribute %s is %q: %v", name, value, err)
		}
	}
}
