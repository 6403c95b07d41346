package runtime

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

func TestDeviceNodes(t *testing.T) {
	const denied = "operation not permitted"
	r := newRuntime(t)
	disk := func() uint64 {
		var st unix.Stat_t
		if err := unix.Stat(loopDevice(t), &st); err != nil {
			t.Fatal(err)
		}
		return st.Rdev
	}
	granted, readOnly, closed := disk(), disk(), disk()
	loopControl := unix.Mkdev(10, 237) // a character device that no container has by default
	c := guest("a", "sleep")
	c.User, c.Nodes = "web", []DeviceNode{
		{Path: "/dev/acme/rw", Mode: unix.S_IFBLK | 0o600, Number: granted, Read: true, Write: true},
		{Path: "/etc/group", Mode: unix.S_IFBLK | 0o666, Number: readOnly, Read: true},
		{Path: "/dev/closed", Mode: unix.S_IFBLK | 0o666, Number: closed},
		{Path: "/dev/roots", Mode: unix.S_IFBLK | 0o600, Number: granted, UID: new(uint32(0)), GID: new(uint32(0))},
		{Path: "/dev/char", Mode: unix.S_IFCHR | 0o666, Number: loopControl, Read: true},
	}
	if err := r.StartContainer(testContext(t), "uid-1", c); err == nil || !strings.Contains(err.Error(), "/etc/group") {
		t.Fatalf("a device was read as a file of groups: %v", err)
	}
	c.Nodes[1].Path = "/broken" // replaces a file of the image
	start(t, r, c)
	guestSays(t, r, "a", "", "write", "/dev/acme/rw", "data")
	guestSays(t, r, "a", "data", "cat", "/dev/acme/rw")
	guestSays(t, r, "a", denied, "write", "/broken", "lost")
	guestSays(t, r, "a", denied, "cat", "/dev/closed")
	guestSays(t, r, "a", "permission denied", "cat", "/dev/roots")
	guestSays(t, r, "a", "read /dev/char: invalid argument", "cat", "/dev/char") // it was opened
	guestSays(t, r, "a", denied, "write", "/dev/char", "lost")
}

// shellHook runs a script that has the hook's state in $state, and the container's root in $root.
func shellHook(script string) Hook {
	const prelude = `set -e; state=$(cat); root=$(sed 's/.*"root":{"path":"\([^"]*\)".*/\1/' config.json); `
	return Hook{Path: "/bin/sh", Args: []string{"sh", "-c", prelude + script}, Env: []string{"PATH=/usr/sbin:/usr/bin:/sbin:/bin"}}
}

func TestHooks(t *testing.T) {
	for name, edit := range map[string]func(*PodConfig){
		"default":        func(*PodConfig) {},
		"shared PIDs":    func(c *PodConfig) { c.SharePIDNamespace = true },
		"user namespace": withUsers,
	} {
		t.Run(name, func(t *testing.T) {
			r, dir := newRuntime(t, edit), t.TempDir()
			record := func(name string) Hook {
				return shellHook(fmt.Sprintf(`{ echo "$state"; readlink /proc/self/ns/net; } >%s/%s`, dir, name))
			}
			c := guest("a", "sleep")
			c.ReadOnlyRoot, c.Mounts = true, []Mount{{Type: "bind", Source: built.layer, Target: "/driver", ReadOnly: true, NoSuid: true, NoDev: true}}
			c.Hooks = &Hooks{
				Annotations: map[string]string{"k": "v"}, CreateRuntime: []Hook{record("runtime")}, Poststart: []Hook{record("start")},
				CreateContainer: []Hook{record("container"), shellHook(`cp $root/driver/etc/group $root/copied; mount -t tmpfs hooked $root/tmp`)},
				Poststop:        []Hook{shellHook("echo lost >&2; exit 3"), record("stop")},
			}
			start(t, r, c)
			guestSays(t, r, "a", "extra:x:1002:other,web", "cat", "/copied")
			guestSays(t, r, "a", "read-only file system", "write", "/copied", "lost")
			s, _ := find(r, "uid-1", "a")
			table, err := os.ReadFile(fmt.Sprintf("/proc/%d/mounts", s.PID))
			for _, pattern := range []string{` / `, ` /proc `, `hooked /tmp tmpfs`, ` /driver \S+ ro,nosuid,nodev`} {
				if len(regexp.MustCompile(pattern).FindAll(table, -1)) != 1 {
					t.Errorf("%v: want one %q:\n%s", err, pattern, table)
				}
			}
			// A process that enters the mount namespace gets its root, so this also proves the pivot.
			guestSays(t, r, "a", "no such file or directory", "cat", "/../../bin/sh")
			podNet, podErr := os.Readlink(fmt.Sprintf("/proc/%d/ns/net", s.PID))
			hostNet, hostErr := os.Readlink("/proc/thread-self/ns/net")
			if err := errors.Join(podErr, hostErr, r.StopContainer(testContext(t), "uid-1", "a", 0)); err != nil {
				t.Fatal(err)
			}
			for name, want := range map[string]string{"runtime": "creating " + hostNet, "container": "creating " + podNet, "start": "running " + hostNet, "stop": "stopped " + hostNet} {
				text, err := os.ReadFile(filepath.Join(dir, name))
				line, net, _ := strings.Cut(strings.TrimSpace(string(text)), "\n")
				var state struct {
					Status      string
					PID         int
					Annotations map[string]string
				}
				if err = errors.Join(err, json.Unmarshal([]byte(line), &state)); err != nil || state.Status+" "+net != want ||
					state.Annotations["k"] != "v" || name == "start" && state.PID != s.PID {
					t.Errorf("%s: %v: got %s, want %s", name, err, text, want)
				}
			}
			if log := readLog(t, r, "a", LogOptions{}); !strings.Contains(log, "poststop hook /bin/sh: exit code 3: lost") {
				t.Errorf("the log lacks the failure of a hook: %q", log)
			}
		})
	}
}

func TestHooksThatFail(t *testing.T) {
	r := newRuntime(t)
	hanging := shellHook("sleep 3600")
	hanging.Timeout = 100 * time.Millisecond
	for want, hooks := range map[string]*Hooks{
		"createRuntime hook /bin/sh: exit code 1: no driver": {CreateRuntime: []Hook{shellHook("echo no driver; false")}},
		"createContainer hook /bin/sh: timed out":            {CreateContainer: []Hook{hanging}},
		"poststart hook /missing: fork: no such file":        {Poststart: []Hook{{Path: "/missing"}}},
	} {
		c, stopped := guest("a", "sleep"), filepath.Join(t.TempDir(), "stopped")
		c.Hooks, hooks.Poststop = hooks, []Hook{shellHook("touch " + stopped)}
		if err := r.StartContainer(testContext(t), "uid-1", c); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %s", err, want)
		}
		if _, err := os.Stat(stopped); err != nil {
			t.Errorf("%s: no poststop hook ran: %v", want, err)
		}
	}
	if got := output(t, r, guest("a", "echo", "healed")); !strings.Contains(got, "healed") {
		t.Error(got)
	}
}
