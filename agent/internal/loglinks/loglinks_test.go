package loglinks

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/hashicorp/go-hclog"

	"github.com/shepherd-project/shepherd/agent/internal/podspec"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// newFixture is a machine's directory for logs and that of an agent's runtime, with two
// attempts of a container.
func newFixture(t *testing.T) *Linker {
	t.Helper()
	testenv.Root(t)
	c := New(Config{Dir: filepath.Join(t.TempDir(), "log"), LogsDir: t.TempDir(), Logger: hclog.NewNullLogger()})
	t.Cleanup(func() {
		if err := c.Remove(); err != nil {
			t.Error(err)
		}
	})
	writeAt(t, filepath.Join(c.cfg.LogsDir, "shop_web-0_u1/server/0.log"), "first")
	writeAt(t, filepath.Join(c.cfg.LogsDir, "shop_web-0_u1/server/0.log.1"), "rotated")
	writeAt(t, filepath.Join(c.cfg.LogsDir, "shop_web-0_u1/server/1.log"), "second")
	return c
}

func writeAt(t *testing.T, path, data string) {
	t.Helper()
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(data), 0o600)); err != nil {
		t.Fatal(err)
	}
}

// linked is what a collector reads by the links, by their names.
func (c *Linker) linked(t *testing.T) map[string]string {
	t.Helper()
	names, err := filepath.Glob(filepath.Join(c.links(), "*"))
	if err != nil {
		t.Fatal(err)
	}
	out := map[string]string{}
	for _, name := range names {
		data, err := os.ReadFile(name)
		if err != nil {
			t.Error(err)
		}
		out[filepath.Base(name)] = string(data)
	}
	return out
}

func linkOf(attempt int) string {
	return "web-0_shop_server-" + strings.TrimPrefix(podspec.ContainerID("u1", "server", attempt), "shepherd://") + ".log"
}

// TestCollectorsFindLogs: each attempt's log has the name that collectors expect, for as long as it is there.
func TestCollectorsFindLogs(t *testing.T) {
	c := newFixture(t)
	for range 2 { // an agent that starts again finds its mount
		if err := c.sync(); err != nil {
			t.Fatal(err)
		}
	}
	if got := c.linked(t); len(got) != 2 || got[linkOf(0)] != "first" || got[linkOf(1)] != "second" {
		t.Errorf("links lead to %q", got)
	}
	if _, err := os.Stat(filepath.Join(c.cfg.Dir, "pods/shop_web-0_u1/server/1.log")); err != nil {
		t.Error(err)
	}
	writeAt(t, filepath.Join(c.links(), "other.log"), "somebody else's")
	if err := errors.Join(os.Remove(filepath.Join(c.cfg.LogsDir, "shop_web-0_u1/server/0.log")), c.sync()); err != nil {
		t.Fatal(err)
	}
	if got := c.linked(t); len(got) != 2 || got[linkOf(1)] != "second" || got["other.log"] == "" {
		t.Errorf("after one log was removed, links lead to %q", got)
	}
	if err := c.Remove(); err != nil {
		t.Fatal(err)
	}
	if got := c.linked(t); len(got) != 1 || got["other.log"] == "" {
		t.Errorf("after a cleanup there is %q", got)
	}
	if _, err := os.Stat(c.pods()); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("after a cleanup: %v", err)
	}
	if _, err := os.Stat(filepath.Join(c.cfg.LogsDir, "shop_web-0_u1/server/1.log")); err != nil {
		t.Errorf("the log itself: %v", err)
	}
}

// The logs of another node agent on the machine stay visible.
func TestCollectedHidesNothing(t *testing.T) {
	c := newFixture(t)
	writeAt(t, filepath.Join(c.pods(), "kube-system_dns_u2/dns/0.log"), "another's")
	if err := c.sync(); err == nil || !strings.Contains(err.Error(), "kube-system_dns_u2") {
		t.Errorf("error %v", err)
	}
	if data, err := os.ReadFile(filepath.Join(c.pods(), "kube-system_dns_u2/dns/0.log")); string(data) != "another's" {
		t.Errorf("%q, %v", data, err)
	}
}

func TestNewLogIsLinkedAtOnce(t *testing.T) {
	c := newFixture(t)
	for _, attempt := range []int{2, 3} { // before the first sync, and after it
		path := filepath.Join(c.cfg.LogsDir, "shop_web-0_u1/server", strconv.Itoa(attempt)+".log")
		writeAt(t, path, "new")
		c.Link(path)
		if c.linked(t)[linkOf(attempt)] != "new" {
			t.Errorf("attempt %d: %q", attempt, c.linked(t))
		}
	}
}
