package edits

import (
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
	pluginapi "k8s.io/kubelet/pkg/apis/deviceplugin/v1beta1"

	"github.com/shepherd-project/shepherd/agent/runtime"
)

type response = pluginapi.ContainerAllocateResponse

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func equal(t *testing.T, got, want any) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got  %+v\nwant %+v", got, want)
	}
}

func TestResponses(t *testing.T) {
	dir := t.TempDir()
	must(t, os.Symlink("/dev/zero", dir+"/link"))
	must(t, unix.Mkfifo(dir+"/pipe", 0o600))
	e, err := Merge([]*response{{
		Envs:    map[string]string{"A": "1", "NVIDIA_VISIBLE_DEVICES": "0"},
		Mounts:  []*pluginapi.Mount{{HostPath: dir + "/new", ContainerPath: "/lib/", ReadOnly: true}, {HostPath: dir, ContainerPath: "/data"}},
		Devices: []*pluginapi.DeviceSpec{{HostPath: dir + "/link", ContainerPath: "/dev/a", Permissions: "r"}, {HostPath: dir, ContainerPath: "/dev/all"}},
	}, {Envs: map[string]string{"A": "2"}}}, nil)
	must(t, err)
	c := runtime.ContainerConfig{Mounts: []runtime.Mount{{Target: "/data"}}}
	must(t, e.Apply(&c))
	equal(t, e.Env["A"], "1")
	if all := strings.Join(e.Warnings, "\n"); !strings.Contains(all, "disagree about A") || !strings.Contains(all, "cdi-cri") {
		t.Errorf("warnings: %s", all)
	}
	equal(t, c.Mounts, []runtime.Mount{{Target: "/data"}, {Type: "bind", Source: dir + "/new", Volume: dir + "/new", Target: "/lib", ReadOnly: true}})
	_, err = os.Stat(dir + "/new")
	must(t, err)
	var nodes []string
	for _, n := range c.Nodes {
		nodes = append(nodes, fmt.Sprintf("%s %o %x %t %t", n.Path, n.Mode, n.Number, n.Read, n.Write))
	}
	equal(t, nodes, []string{"/dev/a 20666 105 true false", "/dev/all/pipe 10600 0 true true"})

	for want, path := range map[string]string{"no such file": dir + "/missing", "neither a device": dir + "/new"} {
		e, err := Merge([]*response{{Devices: []*pluginapi.DeviceSpec{{HostPath: path}}}}, nil)
		must(t, err)
		if err := e.Apply(&c); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}

// applySpec applies the CDI device that has the given edits. It is named in both possible ways.
func applySpec(t *testing.T, c *runtime.ContainerConfig, edits string) error {
	dir := t.TempDir()
	spec := `{cdiVersion: 1.1.0, kind: example.com/widget, containerEdits: {env: [COMMON=1]}, devices: [{name: a, containerEdits: {` + edits + `}}]}`
	must(t, os.WriteFile(filepath.Join(dir, "widget.yaml"), []byte(spec), 0o644))
	must(t, os.WriteFile(filepath.Join(dir, "other.json"), []byte("{broken"), 0o644))
	const name = "example.com/widget=a"
	e, err := Merge([]*response{{CdiDevices: []*pluginapi.CDIDevice{{Name: name}}, Annotations: map[string]string{"cdi.k8s.io/w": name}}}, []string{dir, dir + "/missing"})
	must(t, err)
	return e.Apply(c)
}

func TestCDI(t *testing.T) {
	c := runtime.ContainerConfig{Env: []string{"A=pod", "B=pod"}, Groups: []uint32{5}, Mounts: []runtime.Mount{{Target: "/lib"}}}
	must(t, applySpec(t, &c, `env: [A=cdi], additionalGids: [0, 44],
  deviceNodes: [{path: /dev/a, hostPath: /dev/zero}, {path: /dev/b, type: b, major: 7, minor: 1, permissions: r, uid: 3, fileMode: 416}],
  mounts: [{hostPath: /opt, containerPath: /lib, options: [ro, nosuid, nodev, rbind, rprivate]}, {hostPath: tmpfs, type: tmpfs, containerPath: /t, options: [size=2k, mode=755]}],
  hooks: [{hookName: createContainer, path: /bin/a, args: [a, b], timeout: 3}, {hookName: prestart, path: /bin/b}]`))
	equal(t, c, runtime.ContainerConfig{
		Env: []string{"A=cdi", "B=pod", "COMMON=1"}, Groups: []uint32{5, 44},
		Nodes: []runtime.DeviceNode{
			{Path: "/dev/a", Mode: unix.S_IFCHR | 0o666, Number: unix.Mkdev(1, 5), Read: true, Write: true},
			{Path: "/dev/b", Mode: unix.S_IFBLK | 0o640, Number: unix.Mkdev(7, 1), Read: true, UID: new(uint32(3))},
		},
		Mounts: []runtime.Mount{
			{Type: "bind", Source: "/opt", Volume: "/opt", Target: "/lib", ReadOnly: true, NoSuid: true, NoDev: true},
			{Type: "tmpfs", Source: "tmpfs", Volume: "tmpfs", Target: "/t", Size: 2048, Mode: 0o755},
		},
		Hooks: &runtime.Hooks{
			CreateRuntime: []runtime.Hook{{Path: "/bin/b"}}, CreateContainer: []runtime.Hook{{Path: "/bin/a", Args: []string{"a", "b"}, Timeout: 3 * time.Second}},
			Annotations: map[string]string{"cdi.k8s.io/w": "example.com/widget=a"},
		},
	})
}

func TestCDIIgnoresNothing(t *testing.T) {
	for want, edits := range map[string]string{
		"intelRdt":         `intelRdt: {closID: a}`,
		"netDevices":       `netDevices: [{hostInterfaceName: a, name: b}]`,
		"startContainer":   `hooks: [{hookName: startContainer, path: /a}]`,
		"absolute path":    `hooks: [{hookName: poststop, path: a}]`,
		`type "nfs"`:       `mounts: [{hostPath: /a, containerPath: /a, type: nfs}]`,
		`option "rshared"`: `mounts: [{hostPath: /a, containerPath: /a, options: [rshared]}]`,
		"/dev/no-such":     `deviceNodes: [{path: /dev/no-such}]`,
		"futureField":      `futureField: 1`,
	} {
		if err := applySpec(t, &runtime.ContainerConfig{}, edits); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}
