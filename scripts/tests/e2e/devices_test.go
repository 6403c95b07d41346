package e2e

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	podresources "k8s.io/kubelet/pkg/apis/podresources/v1"

	"github.com/shepherd-project/shepherd/scripts/daemons"
)

const devicePluginPod = `
apiVersion: v1
kind: Pod
metadata: {name: plugin}
spec:
  tolerations: [{operator: Exists}]
  containers:
  - name: plugin
    image: e2e/deviceplugin:1
    securityContext: {runAsUser: 0}
    volumeMounts:
    - {name: sockets, mountPath: /var/lib/kubelet/device-plugins}
    - {name: registry, mountPath: /var/lib/kubelet/plugins_registry}
    - {name: cdi, mountPath: /var/run/cdi}
  volumes:
  - {name: sockets, hostPath: {path: /var/lib/kubelet/device-plugins, type: Directory}}
  - {name: registry, hostPath: {path: /var/lib/kubelet/plugins_registry}}
  - {name: cdi, hostPath: {path: /var/run/cdi}}
`

func devicePod(name, limits, more string) string {
	return fmt.Sprintf(`---
apiVersion: v1
kind: Pod
metadata: {name: %s}
spec:
  tolerations: [{operator: Exists, effect: NoExecute}]
  terminationGracePeriodSeconds: 1
  containers: [{name: tools, image: %s, args: [sleep], env: [{name: OWN, value: pod}], resources: {limits: {%s}}}]
  %s
`, name, toolsRef, limits, more)
}

// deviceCluster has one worker, and the plugin of testdata/deviceplugin.
type deviceCluster struct {
	*testCluster
	t            *testing.T
	worker       *daemons.Host
	user, system *clientProgram
}

// TestDevicePlugin follows devices from the plugin's registration to a reboot.
//
//gate:release operations
func TestDevicePlugin(t *testing.T) {
	needLab(t)
	program := filepath.Join(binDir, "deviceplugin")
	build := exec.Command("go", "build", "-trimpath", "-tags=grpcnotrace", "-ldflags=-s -w", "-o", program, "./testdata/deviceplugin")
	build.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	c := &deviceCluster{testCluster: ownCluster(t, 1), t: t}
	c.worker, c.user, c.system = c.workers[0], c.sheepctl(t), c.sheepctl(t)
	c.system.namespace = "kube-system"
	c.importProgram(t, program, "e2e/deviceplugin:1")

	c.user.apply(t, devicePod("first", "example.com/widget: 1, example.com/gadget: 1", ""))
	c.awaitEvent("first", "example.com/")
	c.user.run(t, "patch", "node", "w1", "--subresource=status", "-p", `{"status":{"capacity":{"example.com/license":"1"}}}`)
	c.startPlugin()
	c.awaitWidgets("2/2")
	c.checkContainer()
	c.testAdmission()
	c.testAgentRestart()
	c.testReboot()
}

// startPlugin first gives the worker a /run of its own, for the CDI spec.
func (c *deviceCluster) startPlugin() {
	noError(c.t, c.worker.Run(exec.Command("mount", "-t", "tmpfs", "tmpfs", "/run")))
	c.system.apply(c.t, devicePluginPod)
}

// awaitOutput repeats a command of sheepctl until it prints the text.
func (c *deviceCluster) awaitOutput(want string, args ...string) {
	c.t.Helper()
	err := c.until(30*time.Second, fmt.Sprintf("%q from %v", want, args), func(context.Context) error {
		if out, _ := c.user.try(c.t, "", args...); !strings.Contains(out, want) {
			return errors.New(out)
		}
		return nil
	})
	if err != nil {
		events, _ := c.user.try(c.t, "", "events", "-A", "--types=Warning")
		c.t.Fatalf("%v\n%s", err, events)
	}
}

func (c *deviceCluster) awaitEvent(object, want string) {
	c.t.Helper()
	c.awaitOutput(want, "get", "events", "--field-selector=involvedObject.name="+object)
}

func (c *deviceCluster) awaitInPod(pod, want string, args ...string) {
	c.t.Helper()
	c.awaitOutput(want, append([]string{"exec", pod, "--", "/tools"}, args...)...)
}

func (c *deviceCluster) awaitWidgets(want string) {
	c.t.Helper()
	c.awaitOutput(want, "get", "node", "w1", `-o=jsonpath={.status.allocatable.example\.com/widget}/{.status.capacity.example\.com/widget}`)
}

func (c *deviceCluster) checkContainer() {
	c.t.Helper()
	for _, variable := range []string{"WIDGETS=a\x00", "OWN=pod", "GADGET=cdi"} {
		c.awaitInPod("first", variable, "show", "/proc/1/environ")
	}
	c.awaitInPod("first", "no space left", "write", "/dev/widget", "x")
	c.awaitInPod("first", "no space left", "write", "/dev/gadget", "x")
	c.awaitInPod("first", "Groups:\t44 ", "show", "/proc/1/status")
	c.awaitInPod("first", "kind: example.com/gadget", "show", "/hooked")
}

func (c *deviceCluster) testAdmission() {
	t := c.t
	c.user.run(t, "create", "quota", "widgets", "--hard=requests.example.com/widget=3")
	c.awaitOutput("1", "get", "quota", "widgets", `-o=jsonpath={.status.used.requests\.example\.com/widget}`)
	for limits, want := range map[string]string{"example.com/widget: 3": "exceeded quota", "example.com/widget: 500m": "must be an integer"} {
		if out, _ := c.user.try(t, devicePod("refused", limits, ""), "create", "-f", "-"); !strings.Contains(out, want) {
			t.Errorf("%s: %s, want %s", limits, out, want)
		}
	}
	c.user.run(t, "delete", "quota", "widgets")
	c.user.apply(t, devicePod("greedy", "example.com/widget: 2", "nodeName: w1"))
	c.awaitOutput("Failed UnexpectedAdmissionError", "get", "pod", "greedy", "-o=jsonpath={.status.phase} {.status.reason}")

	// A resource without a plugin is only counted.
	c.user.apply(t, devicePod("licensed", "example.com/license: 1", ""))
	c.awaitInPod("licensed", "OWN=pod", "show", "/proc/1/environ")
	c.user.apply(t, devicePod("unlicensed", "example.com/license: 1", "nodeName: w1"))
	c.awaitOutput("OutOfexample.com/license", "get", "pod", "unlicensed", "-o=jsonpath={.status.reason}")
}

// testAgentRestart: the new agent knows the allocations, and both plugins register again.
func (c *deviceCluster) testAgentRestart() {
	t := c.t
	noError(t, c.worker.Daemon.Kill())
	broken := filepath.Join(c.worker.Dir, "lib/kubelet/device-plugins/a")
	noError(t, os.WriteFile(broken, nil, 0o644))
	c.restore(t)
	c.awaitWidgets("1/2")
	c.awaitOutput("0 g Healthy a Unhealthy", "get", "pod", "first",
		"-o=jsonpath={.status.containerStatuses[0].restartCount} {range .status.containerStatuses[0].allocatedResourcesStatus[*].resources[*]}{.resourceID} {.health} {end}")
	noError(t, os.Remove(broken))
	c.awaitWidgets("2/2")
	c.user.apply(t, devicePod("second", "example.com/widget: 1", ""))
	c.awaitInPod("second", "WIDGETS=b\x00", "show", "/proc/1/environ")
	c.checkPodResources()
	c.awaitOutput(`kubelet_device_plugin_alloc_duration_seconds_count{resource_name="example.com/widget"} 1`, "get", "--raw", "/api/v1/nodes/w1/proxy/metrics")
}

func (c *deviceCluster) checkPodResources() {
	t := c.t
	dir, err := os.Open(filepath.Join(c.worker.Dir, "lib/kubelet/pod-resources"))
	noError(t, err)
	defer dir.Close()
	conn, err := grpc.NewClient(fmt.Sprintf("unix:///proc/self/fd/%d/kubelet.sock", dir.Fd()), grpc.WithTransportCredentials(insecure.NewCredentials()))
	noError(t, err)
	defer conn.Close()
	client := podresources.NewPodResourcesListerClient(conn)
	list, listErr := client.List(t.Context(), &podresources.ListPodResourcesRequest{})
	one, getErr := client.Get(t.Context(), &podresources.GetPodResourcesRequest{PodNamespace: "default", PodName: "second"})
	all, err := client.GetAllocatableResources(t.Context(), &podresources.AllocatableResourcesRequest{})
	noError(t, errors.Join(listErr, getErr, err))
	_, err = client.Get(t.Context(), &podresources.GetPodResourcesRequest{PodNamespace: "default", PodName: "greedy"})
	var got []any
	for _, pod := range append(list.PodResources, one.PodResources) {
		got = append(got, pod.Name)
		for _, d := range pod.Containers[0].Devices {
			got = append(got, d.ResourceName, d.DeviceIds)
		}
	}
	const want = "[first example.com/gadget [g] example.com/widget [a] licensed second example.com/widget [b] plugin second example.com/widget [b]]"
	if fmt.Sprint(got) != want || len(all.Devices) != 3 || !strings.Contains(fmt.Sprint(err), "NotFound") {
		t.Errorf("got %v, want %s; allocatable: %v; a failed pod: %v", got, want, all, err)
	}
}

// testReboot: pods wait for the plugin, and keep their devices. A deletion frees one.
func (c *deviceCluster) testReboot() {
	t := c.t
	noError(t, c.worker.PowerOff())
	c.system.run(t, "delete", "pod", "plugin", "--force")
	noError(t, powerOn(c.worker))
	c.awaitEvent("second", "waiting for its device plugin")
	c.awaitWidgets("0/2")
	c.startPlugin()
	c.awaitInPod("second", "WIDGETS=b\x00", "show", "/proc/1/environ")
	c.checkContainer()

	c.user.apply(t, devicePod("third", "example.com/widget: 1", ""))
	c.awaitEvent("third", "example.com/widget")
	c.user.run(t, "delete", "pod", "second")
	c.awaitInPod("third", "WIDGETS=b\x00", "show", "/proc/1/environ")
}
