package network

import (
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/vishvananda/netns"

	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// needProgram finds a program among those of `scripts/setup network` or of the machine.
func needProgram(t *testing.T, name string) {
	t.Helper()
	if cache, err := os.UserCacheDir(); err == nil {
		if dir, path := filepath.Join(cache, "shepherd/network/run"), os.Getenv("PATH"); !strings.HasPrefix(path, dir) {
			t.Setenv("PATH", dir+":"+path)
		}
	}
	testenv.Program(t, name)
}

// shell runs an administrator's commands in a network namespace.
func shell(t *testing.T, ns netns.NsHandle, script string) string {
	t.Helper()
	needProgram(t, "ip")
	var out []byte
	err := inNetNS(ns, func() (err error) {
		out, err = exec.Command("sh", "-ec", script).CombinedOutput()
		return err
	})
	if err != nil {
		t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return string(out)
}

// connects is for connections that should fail: it does not wait long.
func connects(ns netns.NsHandle, to string) bool {
	return inNetNS(ns, func() error {
		c, err := net.DialTimeout("tcp4", to, 50*time.Millisecond)
		if err != nil {
			return err
		}
		return c.Close()
	}) == nil
}
