package e2e

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// usersPod has a user namespace and every built-in kind of volume that Pod Security's baseline allows.
func usersPod(name, node string) string {
	return fmt.Sprintf(`apiVersion: v1
kind: Pod
metadata: {name: %[1]s, annotations: {container.apparmor.security.beta.kubernetes.io/tools: runtime/default}}
spec:
  hostUsers: false
  nodeSelector: {kubernetes.io/hostname: %[3]s}
  terminationGracePeriodSeconds: 1
  securityContext: {runAsUser: 1000, runAsGroup: 1001, fsGroup: 2000, supplementalGroups: [7], supplementalGroupsPolicy: Strict}
  containers:
  - name: tools
    image: %[2]s
    args: [cat]
    stdin: true
    securityContext: {procMount: Unmasked}
    lifecycle: {postStart: {exec: {command: [/tools, write, /memory/hook, ran]}}}
    readinessProbe: {exec: {command: [/tools, show, /memory/hook]}, periodSeconds: 1}
    volumeMounts:
    - {name: data, mountPath: /data, subPath: kept}
    - {name: disk, mountPath: /disk}
    - {name: memory, mountPath: /memory}
    - {name: about, mountPath: /name, subPath: name}
    - {name: image, mountPath: /image}
  volumes:
  - {name: data, persistentVolumeClaim: {claimName: data}}
  - {name: disk, emptyDir: {}}
  - {name: memory, emptyDir: {medium: Memory}}
  - {name: about, downwardAPI: {defaultMode: 0440, items: [{path: name, fieldRef: {fieldPath: metadata.name}}]}}
  - {name: image, image: {reference: %[2]s}}
---
`, name, toolsRef, node)
}

func (p *clientProgram) shows(t *testing.T, want string, args ...string) {
	t.Helper()
	if out, _ := p.try(t, "", args...); !strings.Contains(out, want) {
		t.Errorf("%s: %q, want %q", strings.Join(args, " "), out, want)
	}
}

func (p *clientProgram) awaitShows(t *testing.T, c *testCluster, want string, args ...string) {
	t.Helper()
	c.await(t, 30*time.Second, want, func(context.Context) error {
		if out, _ := p.try(t, "", args...); !strings.Contains(out, want) {
			return errors.New(out)
		}
		return nil
	})
}

func TestUserNamespaces(t *testing.T) {
	c := sharedCluster(t)
	w, p := c.workers[0], emptySpace(t, c, "users")
	p.shows(t, "true true", "get", "node", w.Name, "-o=jsonpath={.status.features.supplementalGroupsPolicy} {.status.runtimeHandlers[0].features.userNamespaces}")
	p.run(t, "label", "namespace", "users", "pod-security.kubernetes.io/enforce=baseline")
	if out, _ := p.try(t, strings.Replace(usersPod("host", w.Name), "hostUsers: false", "", 1), "apply", "-f", "-"); !strings.Contains(out, "violates PodSecurity") {
		t.Errorf("procMount: Unmasked without a user namespace: %s", out)
	}
	p.apply(t, dataClaim+usersPod("first", w.Name))
	p.run(t, "wait", "--for=condition=Ready", "pod/first", "--timeout=300s")
	idMap := func(pod string) string { return p.run(t, "exec", pod, "--", "/tools", "show", "/proc/self/uid_map") }
	first := idMap("first")
	if f := strings.Fields(first); len(f) != 3 || f[1] == "0" || f[2] != "65536" {
		t.Fatal("uid_map:", first)
	}
	p.shows(t, "600 new\n600 new\n440 first", "exec", "first", "--", "/image/tools", "look", "make 600 /data/f", "make 600 /disk/f", "file /name")
	p.shows(t, `{"gid":1001,"supplementalGroups":[7,1001,2000],"uid":1000}`, "get", "pod/first", "-o=jsonpath={.status.containerStatuses[0].user.linux}")
	if _, err := os.Stat("/sys/kernel/security/apparmor"); err != nil {
		p.awaitShows(t, c, `cannot apply AppArmor profile "shepherd-default"`, "get", "events")
	}
	p.shows(t, "AppArmor annotations", "annotate", "pod/first", "container.apparmor.security.beta.kubernetes.io/tools-")

	t.Cleanup(func() { c.restore(t) })
	if err := errors.Join(w.Daemon.Kill(), w.Daemon.Start()); err != nil {
		t.Fatal(err)
	}
	p.apply(t, usersPod("second", w.Name))
	p.run(t, "wait", "--for=condition=Ready", "pod/second", "--timeout=300s")
	p.awaitShows(t, c, "600 new", "exec", "second", "--", "/tools", "look", "file /data/f")
	if idMap("second") == first {
		t.Error("both pods have", first)
	}
	p.run(t, "debug", "first", "--profile=baseline", "--image="+toolsRef, "--target=tools", "-c=debug", "--", "/tools", "show", "/proc/self/uid_map")
	p.awaitShows(t, c, first, "logs", "first", "-c=debug")

	// A new sandbox has the same IDs, and a network that works.
	var shim struct{ PID int }
	record, err := os.ReadFile(filepath.Join(w.Dir, "run/pods", string(c.pod(t, "users", "first").UID), "shim.json"))
	if err := errors.Join(err, json.Unmarshal(record, &shim)); err != nil || shim.PID == 0 {
		t.Fatal(shim, err)
	}
	t.Log("killing the shim, PID", shim.PID, "of the machine's namespace")
	if err := w.Run(exec.Command("sh", "-c", fmt.Sprint("kill -9 ", shim.PID))); err != nil {
		t.Fatal(err)
	}
	p.awaitShows(t, c, "1 true", "get", "pod/first", "-o=jsonpath={.status.containerStatuses[0]['restartCount','ready']}")
	p.shows(t, first, "exec", "first", "--", "/tools", "show", "/proc/self/uid_map")
	p.awaitShows(t, c, "system:serviceaccount:users:default", "exec", "first", "--", "/tools", "whoami")
}

// TestSeccompProfileHeals: a pod that is never restarted waits for a valid profile.
func TestSeccompProfileHeals(t *testing.T) {
	c := sharedCluster(t)
	w, p := c.workers[0], emptySpace(t, c, "seccomp")
	p.apply(t, fmt.Sprintf(`---
{apiVersion: v1, kind: Pod, metadata: {name: a}, spec: {nodeName: %s, restartPolicy: Never, terminationGracePeriodSeconds: 1,
  securityContext: {runAsUser: 0, seccompProfile: {type: Localhost, localhostProfile: own/a.json}}, containers: [{name: a, image: "%s", args: [cat], stdin: true}]}}`, w.Name, toolsRef))
	file := filepath.Join(w.Dir, "lib/kubelet/seccomp/own/a.json")
	for _, step := range []struct{ state, action string }{{"no such file", "NOTIFY"}, {`syscalls[0]: action "SCMP_ACT_NOTIFY"`, "ERRNO"}} {
		p.awaitShows(t, c, fmt.Sprintf("CreateContainerError cannot load seccomp profile %q: %s", "/var/lib/kubelet/seccomp/own/a.json", step.state),
			"get", "pod/a", "-o=jsonpath={.status.containerStatuses[0].state.waiting['reason','message']}")
		text := `{"defaultAction":"SCMP_ACT_ALLOW","syscalls":[{"names":["fchmodat"],"action":"SCMP_ACT_` + step.action + `"}]}`
		if err := errors.Join(os.MkdirAll(filepath.Dir(file), 0o755), os.WriteFile(file, []byte(text), 0o644)); err != nil {
			t.Fatal(err)
		}
	}
	p.run(t, "wait", "--for=condition=Ready", "pod/a", "--timeout=300s")
	p.shows(t, "chmod /f: operation not permitted", "exec", "a", "--", "/tools", "look", "make 644 /f")
}
