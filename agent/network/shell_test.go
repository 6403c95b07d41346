package network

import (
	"net"
	"os/exec"
	"testing"
	"time"

	"github.com/vishvananda/netns"

	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// shell runs an administrator's commands in a network namespace.
func shell(t *testing.T, ns netns.NsHandle, script string) string {
	t.Helper()
	testenv.Program(t, "ip")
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
