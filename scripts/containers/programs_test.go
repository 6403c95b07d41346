//go:build soak

package containers

import (
	"bytes"
	"flag"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/shepherd-project/shepherd/agent/runtime"
)

var disposable = flag.Bool("disposable", false, "the host is a virtual machine of the tests: a privileged systemd changes its sysctls and cgroup hierarchies")

// build makes an image from BusyBox. Its RUN step needs the mounts of chroot isolation.
const build = `mkdir /context && cd /context && cp /bin/busybox . &&
printf '%s\n' 'FROM scratch' 'COPY busybox /' 'RUN ["/busybox", "sh", "-c", "echo >/dev/null && echo ran $((6*7))"]' >Containerfile &&
buildah --storage-driver vfs build --isolation chroot -t built . && buildah --storage-driver vfs images`

// TestPrograms runs Debian's programs that depend on a container's view.
func TestPrograms(t *testing.T) {
	n, root := newNode(t), fetched(t, "programs/root")
	container := func(name, script string) runtime.ContainerConfig {
		return runtime.ContainerConfig{Name: name, RootLayers: []string{root}, Args: []string{"sh", "-c", script}, AllowPrivilegeEscalation: true}
	}
	prints := func(c runtime.ContainerConfig, want ...string) {
		t.Run(c.Name, func(t *testing.T) {
			n.start(t, c)
			got := n.output(t, c.Name)
			for _, pattern := range want {
				if !regexp.MustCompile(pattern).MatchString(got) {
					t.Fatalf("no %s in:\n%s", pattern, got)
				}
			}
		})
	}

	for name, privileged := range map[string]bool{"openjdk": false, "openjdk-privileged": true} {
		c := container(name, "/usr/lib/jvm/java-17-openjdk-*/bin/java -XX:+PrintFlagsFinal -XshowSettings:system -version")
		c.Privileged, c.Resources = privileged, runtime.Resources{MemoryLimit: 512 << 20, CPULimit: 1000}
		prints(c, `MaxHeapSize += 134217728 `, `Effective CPU Count: 1\n`, `Memory Limit: 512.00M`)
	}

	prints(container("buildah-with-seccomp", build), `(?i)unshare.*not permitted`)
	c := container("buildah", build)
	c.SeccompUnconfined = true
	prints(c, `(?m)^ran 42$`, `localhost/built`)

	c = container("tunnel", "mkdir /dev/net && mknod /dev/net/tun c 10 200 && ip tuntap add vpn0 mode tun && ip link show vpn0")
	c.CapAdd = []string{"NET_ADMIN"}
	prints(c, `vpn0: <POINTOPOINT`)

	if *disposable {
		t.Run("systemd", func(t *testing.T) {
			testSystemd(t, n, container("systemd", "exec /lib/systemd/systemd --unit=hello.service"))
		})
	}
}

func testSystemd(t *testing.T, n node, c runtime.ContainerConfig) {
	unit := t.TempDir() + "/hello.service"
	check(t, os.WriteFile(unit, []byte("[Service]\nExecStart=sleep infinity\nStandardOutput=null\nMemoryMax=32M\n"), 0o644))
	c.Privileged, c.TTY, c.Env, c.StopSignal = true, true, []string{"container=shepherd"}, "SIGRTMIN+3"
	c.Mounts = []runtime.Mount{{Type: "bind", Source: unit, Target: "/etc/systemd/system/hello.service"}}
	n.start(t, c)
	var out bytes.Buffer
	for end := time.Now().Add(5 * time.Minute); !strings.Contains(out.String(), "ActiveState=active"); time.Sleep(time.Second) { // systemd tells nobody
		if err := n.Running(c.Name, c.Name); err != nil || time.Now().After(end) {
			check(t, n.StopContainer(t.Context(), c.Name, c.Name, 0))
			t.Fatalf("its service did not start (%v): %s\n%s", err, &out, n.output(t, c.Name))
		}
		out.Reset()
		if _, err := n.Exec(t.Context(), c.Name, c.Name, runtime.ExecConfig{Args: []string{"systemctl", "show", "-pActiveState,ControlGroup", "hello"}, Stdout: &out, Stderr: &out}); err != nil {
			out.WriteString(err.Error())
		}
	}
	if want := "/pod-systemd/systemd.0/system.slice/hello.service"; !strings.Contains(out.String(), want) {
		t.Errorf("its service is not in %s: %s", want, &out)
	}
	check(t, n.StopContainer(t.Context(), c.Name, c.Name, 5*time.Minute))
	for _, pod := range n.Pods(t.Context()) {
		if s := pod.Containers[0]; pod.UID == c.Name && s.Signal == 9 {
			t.Errorf("it did not halt by itself: %+v\n%s", s, n.output(t, c.Name))
		}
	}
}
