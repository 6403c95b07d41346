package containers

import (
	_ "embed"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/runtime"
)

//go:embed testdata/view
var viewScript []byte

// cases change the container of a pod without a security context.
var cases = map[string]func(t *testing.T, c *runtime.ContainerConfig){
	"default": func(*testing.T, *runtime.ContainerConfig) {},
	"restricted": func(_ *testing.T, c *runtime.ContainerConfig) {
		c.User, c.Groups, c.CapDrop, c.ReadOnlyRoot, c.AllowPrivilegeEscalation = "1000:1001", []uint32{2000}, []string{"ALL"}, true, false
	},
	"privileged": func(_ *testing.T, c *runtime.ContainerConfig) { c.Privileged = true },
	"unlimited": func(_ *testing.T, c *runtime.ContainerConfig) {
		c.Resources, c.SeccompUnconfined = runtime.Resources{CPURequest: 2000, OOMScoreAdj: 1000}, true
	},
	"tunnel-by-mknod": func(_ *testing.T, c *runtime.ContainerConfig) { c.CapAdd = []string{"NET_ADMIN"} },
	"tunnel-by-hostpath": func(t *testing.T, c *runtime.ContainerConfig) {
		node := filepath.Join(t.TempDir(), "tun")
		check(t, unix.Mknod(node, unix.S_IFCHR|0o600, int(unix.Mkdev(10, 200))))
		c.CapAdd, c.Mounts = []string{"NET_ADMIN"}, append(c.Mounts, runtime.Mount{Type: "bind", Source: node, Target: "/dev/net/tun"})
	},
	"read-only-volume": func(t *testing.T, c *runtime.ContainerConfig) {
		nested := c.Mounts[0].Source + "/nested"
		check(t, os.Mkdir(nested, 0o755), unix.Mount("tmpfs", nested, "tmpfs", 0, ""))
		t.Cleanup(func() { check(t, unix.Unmount(nested, unix.MNT_DETACH)) })
		c.Mounts[0].ReadOnly = true
	},
}

// required are facts under Shepherd, as regular expressions. They show that the two runtimes do not
// agree only because the script fails in both.
var required = map[string]string{
	"default try touch /dev/null":                `^$`,
	"default try open a null device in /volume":  `^$`,
	"default try open another device in /":       `^Operation not permitted Operation not permitted$`,
	"default try open another device in /dev":    `^Operation not permitted Operation not permitted$`,
	"default try open another device in /volume": `^Operation not permitted Operation not permitted$`,
	"default try create a tunnel":                `^Operation not permitted$`,
	"default file /dev/null":                     `^character special file 666 0:0 1:3$`,
	"default limit open files":                   `^\d+ \d+$`,
	"default status SigIgn":                      `^0+\d$`,
	"tunnel-by-mknod try create a tunnel":        `^$`,
	"tunnel-by-hostpath try create a tunnel":     `^$`,
}

func TestView(t *testing.T) {
	stopIgnoringSignals(t)
	shepherd, peer, image := newNode(t), runc{fetched(t, "runc")}, busyboxImage(t)
	for name, edit := range cases {
		t.Run(name, func(t *testing.T) {
			container := func() runtime.ContainerConfig {
				c := runtime.ContainerConfig{
					Name: name, RootLayers: []string{image}, Args: []string{"/bin/sh", "/view"}, MergeGroups: true, AllowPrivilegeEscalation: true,
					Mounts:         []runtime.Mount{{Type: "bind", Source: t.TempDir(), Target: "/volume"}},
					Resources:      runtime.Resources{MemoryLimit: 512 << 20, CPURequest: 1000, CPULimit: 1500, OOMScoreAdj: 900},
					TerminationLog: "/dev/termination-log",
				}
				edit(t, &c)
				return c
			}
			shepherd.start(t, container())
			ours := parse(t, name, shepherd.output(t, name))
			for fact, want := range required {
				if got, ok := ours[fact]; strings.HasPrefix(fact, name+" ") && (!ok || !regexp.MustCompile(want).MatchString(got)) {
					t.Errorf("%s: %q, want %s", fact, got, want)
				}
			}
			differing := compare(parse(t, name, peer.output(t, container())), ours)
			t.Logf("%d facts, of which %d differ", len(ours), len(differing))
			for _, d := range Differences {
				if d.Facts != "" {
					differing = slices.DeleteFunc(differing, regexp.MustCompile(d.Facts).MatchString)
				}
			}
			if len(differing) > 0 {
				t.Errorf("fix these differences (runc | Shepherd), or list them in differences.go:\n%s", strings.Join(differing, "\n"))
			}
		})
	}
}

func busyboxImage(t *testing.T) string {
	busybox, image := fetched(t, "machine/bin/busybox"), t.TempDir()
	check(t, os.Chmod(image, 0o755), os.Mkdir(image+"/bin", 0o755),
		os.WriteFile(image+"/bin/busybox", readFile(t, busybox), 0o755), os.WriteFile(image+"/view", viewScript, 0o644))
	applets, err := exec.Command(busybox, "--list").Output()
	check(t, err)
	for name := range strings.FieldsSeq(string(applets)) {
		if name != "busybox" {
			check(t, os.Symlink("busybox", image+"/bin/"+name))
		}
	}
	var namespaces string
	for name := range strings.FieldsSeq("cgroup ipc mnt net pid user uts") {
		link, err := os.Readlink("/proc/self/ns/" + name)
		check(t, err)
		namespaces += link + "\n"
	}
	check(t, os.WriteFile(image+"/host-namespaces", []byte(namespaces), 0o644))
	return image
}

// parse returns the facts that the script has printed for a case.
func parse(t *testing.T, name, output string) map[string]string {
	t.Helper()
	facts := map[string]string{}
	for line := range strings.Lines(output) {
		fact, value, ok := strings.Cut(line, "=")
		if !ok {
			t.Errorf("%s printed %q", name, line)
		}
		facts[name+" "+fact] = strings.Join(strings.Fields(value), " ")
	}
	if facts[name+" end"] != "reached" {
		t.Fatalf("%s ended early:\n%s", name, output)
	}
	return facts
}

// compare returns a line "FACT: THEIRS | OURS" for each fact that differs.
func compare(theirs, ours map[string]string) (lines []string) {
	all := maps.Clone(theirs)
	maps.Copy(all, ours)
	show := func(facts map[string]string, fact string) string {
		if value, ok := facts[fact]; ok {
			return value
		}
		return "absent"
	}
	for _, fact := range slices.Sorted(maps.Keys(all)) {
		if a, b := show(theirs, fact), show(ours, fact); a != b {
			lines = append(lines, fmt.Sprintf("%s: %s | %s", fact, a, b))
		}
	}
	return lines
}
