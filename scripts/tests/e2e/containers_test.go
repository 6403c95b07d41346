package e2e

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

const lookedAt = `apiVersion: v1
kind: ConfigMap
metadata: {name: cm}
data: {key: value}
binaryData: {raw: /wA=}
---
apiVersion: v1
kind: Secret
metadata: {name: hidden}
stringData: {key: hush}
---
apiVersion: v1
kind: Service
metadata: {name: seen}
spec: {selector: {app: none}, ports: [{port: 80}]}
---
`

// inside is a pod that answers questions about itself, and what it has to say.
type inside struct {
	ids string // of rows: for each there is a pod
	// source is the kind of the volumes v and w, with fields of it, and mode is the field for
	// all of its files. For ids that begin with "proj" it is a source of projected volumes.
	source, fields, mode string
	other                string // the volume w, if it is not like v
	pod, container       string // more fields of the security context, and of the container
	mounts               string // "" for both volumes, at /v and /w
	ask                  string // questions, with semicolons between them
	want                 string // NAMES stand for what the pod's status says
}

const (
	asRoot    = "runAsUser: 0"
	asNobody  = "runAsUser: 1000, fsGroup: 1001"
	limited   = `resources: {requests: {cpu: 250m, memory: 32Mi}, limits: {cpu: 2, memory: 64Mi}}`
	elsewhere = "items: [{key: key, path: deep/other}]"
	sealed    = "items: [{key: key, path: deep/other, mode: 0400}]"
	onlyRoot  = "defaultMode: 0400"
)

func resourceFile(resource string) string {
	return "items: [{path: f, resourceFieldRef: {containerName: tools, resource: " + resource + "}}]"
}

var insides = []inside{
	{ids: "cm-vol-basic proj-cm-basic", source: "configMap", ask: "file /v/key", want: "644 value"},
	{ids: "cm-vol-binary-data", source: "configMap", ask: "file /v/key; file /v/raw", want: "644 value\n644 \xff\x00"},
	{ids: "cm-vol-items proj-cm-items", source: "configMap", fields: elsewhere, ask: "file /v/deep/other", want: "644 value"},
	{ids: "cm-vol-items-mode proj-cm-items-mode", source: "configMap", fields: sealed, pod: asRoot, ask: "file /v/deep/other", want: "400 value"},
	{ids: "proj-cm-default-mode", source: "configMap", mode: onlyRoot, pod: asRoot, ask: "file /v/key", want: "400 value"},
	{ids: "proj-cm-nonroot", source: "configMap", pod: asNobody, ask: "file /v/key; user", want: "644 value\n1000:"},
	{ids: "proj-cm-items-nonroot", source: "configMap", fields: elsewhere, pod: asNobody, ask: "file /v/deep/other; user", want: "644 value\n1000:"},
	{ids: "proj-cm-two-mounts", source: "configMap", ask: "file /v/key; file /w/key", want: "644 value\n644 value"},

	{ids: "proj-secret-basic secret-vol-same-name-other-ns", source: "secret", ask: "file /v/key", want: "644 hush"},
	{ids: "secret-vol-default-mode proj-secret-default-mode", source: "secret", mode: onlyRoot, pod: asRoot, ask: "file /v/key", want: "400 hush"},
	{ids: "secret-vol-fsgroup-nonroot proj-secret-fsgroup-nonroot", source: "secret", mode: "defaultMode: 0440", pod: asNobody, ask: "file /v/key; user", want: "440 hush\n1000:"},
	{ids: "proj-secret-items", source: "secret", fields: elsewhere, ask: "file /v/deep/other", want: "644 hush"},
	{ids: "secret-vol-items-mode proj-secret-items-mode", source: "secret", fields: sealed, pod: asRoot, ask: "file /v/deep/other", want: "400 hush"},
	{ids: "secret-vol-two-mounts proj-secret-two-mounts", source: "secret", ask: "file /v/key; file /w/key", want: "644 hush\n644 hush"},

	{ids: "downward-vol-cpu-limit proj-downward-cpu-limit", source: "downwardAPI", fields: resourceFile("limits.cpu"), container: limited, ask: "file /v/f", want: "644 2"},
	{ids: "downward-vol-cpu-request proj-downward-cpu-request", source: "downwardAPI", fields: resourceFile("requests.cpu, divisor: 1m"), container: limited, ask: "file /v/f", want: "644 250"},
	{ids: "downward-vol-memory-limit proj-downward-memory-limit", source: "downwardAPI", fields: resourceFile("limits.memory"), container: limited, ask: "file /v/f", want: "644 67108864"},
	{ids: "downward-vol-memory-request proj-downward-memory-request", source: "downwardAPI", fields: resourceFile("requests.memory"), container: limited, ask: "file /v/f", want: "644 33554432"},
	{ids: "downward-vol-cpu-allocatable proj-downward-cpu-allocatable", source: "downwardAPI", fields: resourceFile("limits.cpu"), ask: "file /v/f", want: "644 CPUS"},
	{ids: "downward-vol-memory-allocatable proj-downward-memory-allocatable", source: "downwardAPI", fields: resourceFile("limits.memory"), ask: "file /v/f", want: "644 MEMORY"},
	{ids: "downward-vol-pod-name proj-downward-pod-name", source: "downwardAPI", fields: "items: [{path: f, fieldRef: {fieldPath: metadata.name}}]", ask: "file /v/f", want: "644 NAME"},
	{ids: "downward-vol-default-mode proj-downward-default-mode", source: "downwardAPI", mode: onlyRoot, fields: "items: [{path: f, fieldRef: {fieldPath: metadata.name}}]", pod: asRoot, ask: "file /v/f", want: "400 NAME"},
	{ids: "proj-downward-item-mode", source: "downwardAPI", fields: "items: [{path: f, mode: 0400, fieldRef: {fieldPath: metadata.name}}]", pod: asRoot, ask: "file /v/f", want: "400 NAME"},

	{ids: "projected-all-sources", source: "projected", mounts: "{name: v, mountPath: /v}",
		fields: "sources: [{secret: {name: hidden, items: [{key: key, path: s}]}}, {configMap: {name: cm}}, {downwardAPI: {items: [{path: f, fieldRef: {fieldPath: metadata.name}}]}}]",
		ask:    "file /v/s; file /v/key; file /v/f", want: "644 hush\n644 value\n644 NAME"},
	{ids: "volumes-secret-and-configmap-together", source: "secret", other: "configMap: {name: cm}", ask: "file /v/key; file /w/key", want: "644 hush\n644 value"},
	{ids: "subpath-configmap", source: "configMap", mounts: "{name: v, mountPath: /etc/one, subPath: key}", ask: "file /etc/one", want: "644 value"},
	{ids: "subpath-configmap-over-file", source: "configMap", mounts: "{name: v, mountPath: /etc/passwd, subPath: key}", pod: asNobody, ask: "file /etc/passwd", want: "644 value"},
	{ids: "subpath-projected", source: "projected", fields: "sources: [{configMap: {name: cm}}]", mounts: "{name: v, mountPath: /etc/one, subPath: key}", ask: "file /etc/one", want: "644 value"},
	{ids: "subpath-secret", source: "secret", mounts: "{name: v, mountPath: /etc/one, subPath: key}", ask: "file /etc/one", want: "644 hush"},

	{ids: "emptydir-nonroot-0644-disk", source: "emptyDir", pod: asNobody, ask: "make 644 /v/f; user", want: "644 new\n1000:"},
	{ids: "emptydir-nonroot-0666-disk", source: "emptyDir", pod: asNobody, ask: "make 666 /v/f; user", want: "666 new\n1000:"},
	{ids: "emptydir-nonroot-0777-disk", source: "emptyDir", pod: asNobody, ask: "make 777 /v/f; user", want: "777 new\n1000:"},
	{ids: "emptydir-root-0666-disk", source: "emptyDir", pod: asRoot, ask: "make 666 /v/f; user", want: "666 new\n0:"},
	{ids: "emptydir-root-0777-disk", source: "emptyDir", pod: asRoot, ask: "make 777 /v/f; user", want: "777 new\n0:"},
	{ids: "emptydir-nonroot-0644-tmpfs", source: "emptyDir", fields: "medium: Memory", pod: asNobody, ask: "make 644 /v/f; tmpfs /v; user", want: "644 new\ntrue\n1000:"},
	{ids: "emptydir-nonroot-0666-tmpfs", source: "emptyDir", fields: "medium: Memory", pod: asNobody, ask: "make 666 /v/f; tmpfs /v; user", want: "666 new\ntrue\n1000:"},
	{ids: "emptydir-nonroot-0777-tmpfs", source: "emptyDir", fields: "medium: Memory", pod: asNobody, ask: "make 777 /v/f; tmpfs /v; user", want: "777 new\ntrue\n1000:"},
	{ids: "emptydir-root-0644-tmpfs", source: "emptyDir", fields: "medium: Memory", pod: asRoot, ask: "make 644 /v/f; tmpfs /v; user", want: "644 new\ntrue\n0:"},
	{ids: "expand-subpath-writes", source: "emptyDir", container: "env: [{name: A, valueFrom: {fieldRef: {fieldPath: metadata.name}}}]",
		mounts: "{name: v, mountPath: /v}, {name: v, mountPath: /sub, subPathExpr: in/$(A)}", ask: "make 644 /sub/f; file /v/in/$(A)/f", want: "644 new\n644 new"},

	{ids: "cm-env-valuefrom", container: "env: [{name: A, valueFrom: {configMapKeyRef: {name: cm, key: key}}}]", ask: "env A", want: "value"},
	{ids: "secret-env-valuefrom", container: "env: [{name: A, valueFrom: {secretKeyRef: {name: hidden, key: key}}}]", ask: "env A", want: "hush"},
	{ids: "expand-env-from-env", container: `env: [{name: A, value: one}, {name: B, value: "$(A);two"}]`, ask: "env B", want: "one;two"},
	{ids: "expand-args", container: "env: [{name: A, value: one}]", ask: "say $(A) $$(A)", want: "one $(A)"},
	{ids: "downward-env-resources", container: limited + `, env: [{name: A, valueFrom: {resourceFieldRef: {resource: limits.cpu}}},
		{name: B, valueFrom: {resourceFieldRef: {resource: requests.memory}}}]`, ask: "env A; env B", want: "2\n33554432"},
	{ids: "downward-env-default-limits", container: `env: [{name: A, valueFrom: {resourceFieldRef: {resource: limits.cpu}}},
		{name: B, valueFrom: {resourceFieldRef: {resource: limits.memory}}}]`, ask: "env A; env B", want: "CPUS\nMEMORY"},
	{ids: "downward-env-host-ip pod-host-ip", container: "env: [{name: A, valueFrom: {fieldRef: {fieldPath: status.hostIP}}}]", ask: "env A", want: "HOSTIP"},
	{ids: "downward-env-name-ns-ip", container: `env: [{name: A, valueFrom: {fieldRef: {fieldPath: metadata.name}}}, {name: B, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}},
		{name: C, valueFrom: {fieldRef: {fieldPath: status.podIP}}}]`, ask: "env A; env B; env C", want: "NAME\ninside\nPODIP"},
	{ids: "pod-service-env", ask: "env SEEN_SERVICE_HOST; env SEEN_SERVICE_PORT; env SEEN_PORT_80_TCP", want: "SERVICE\n80\ntcp://SERVICE:80"},

	{ids: "kubelet-readonly-rootfs", pod: asRoot, container: "securityContext: {readOnlyRootFilesystem: true}", ask: "make 644 /f", want: "read-only file system"},
	{ids: "sec-writable-rootfs", pod: asRoot, container: "securityContext: {readOnlyRootFilesystem: false}", ask: "make 644 /f", want: "644 new"},
	{ids: "sec-run-as-user", container: "securityContext: {runAsUser: 65534}", ask: "user", want: "65534:"},
	{ids: "sec-uid-gid-container", container: "securityContext: {runAsUser: 1001, runAsGroup: 2002}", ask: "user", want: "1001:2002"},
	{ids: "sec-unprivileged", pod: asRoot, container: "securityContext: {privileged: false}", ask: "link", want: "operation not permitted"},
	{ids: "sec-no-privilege-escalation", container: "securityContext: {runAsUser: 1000, allowPrivilegeEscalation: false}", ask: "file /proc/self/status", want: "NoNewPrivs:\t1"},
	{ids: "termmsg-custom-path-nonroot", pod: asNobody, container: "terminationMessagePath: /dev/last-words", ask: "put /dev/last-words", want: "message: new"},
}

// manifest is the pod for one of the ids.
func (i *inside) manifest(id string) string {
	volumes, mounts := "", i.mounts
	if i.source != "" {
		name := map[string]string{"configMap": "name: cm", "secret": "secretName: hidden"}[i.source]
		all := func(parts ...string) string {
			return strings.Join(slices.DeleteFunc(parts, func(part string) bool { return part == "" }), ", ")
		}
		volume := fmt.Sprintf("%s: {%s}", i.source, all(name, i.fields, i.mode))
		if strings.HasPrefix(id, "proj-") {
			volume = fmt.Sprintf("projected: {%s}", all(fmt.Sprintf("sources: [{%s: {%s}}]", i.source, all(strings.Replace(name, "secretName", "name", 1), i.fields)), i.mode))
		}
		volumes = fmt.Sprintf("{name: v, %s}, {name: w, %s}", volume, cmp.Or(i.other, volume))
		if mounts == "" {
			mounts = "{name: v, mountPath: /v}, {name: w, mountPath: /w}"
		}
	}
	more := ""
	if i.container != "" {
		more = ", " + i.container
	}
	return fmt.Sprintf(`apiVersion: v1
kind: Pod
metadata: {name: %s}
spec:
  restartPolicy: Never
  terminationGracePeriodSeconds: 1
  securityContext: {%s}
  volumes: [%s]
  containers: [{name: tools, image: "%s", args: [look, "%s"], volumeMounts: [%s]%s}]
---
`, id, i.pod, volumes, toolsRef, strings.ReplaceAll(i.ask, "; ", `", "`), mounts, more)
}

// TestConformanceOfContainers runs a pod for each row, all at the same time, that looks at what
// it was given.
func TestConformanceOfContainers(t *testing.T) {
	c := sharedCluster(t)
	p := emptySpace(t, c, "inside")
	secrets := c.client.CoreV1().Secrets("default")
	if _, err := secrets.Create(t.Context(), &corev1.Secret{ObjectMeta: metav1.ObjectMeta{Name: "hidden"}, StringData: map[string]string{"key": "not this one"}}, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := secrets.Delete(context.Background(), "hidden", metav1.DeleteOptions{}); err != nil {
			t.Error(err)
		}
	})
	p.apply(t, lookedAt)
	var manifests strings.Builder
	for _, i := range insides {
		for id := range strings.FieldsSeq(i.ids) {
			manifests.WriteString(i.manifest(id))
		}
	}
	p.apply(t, manifests.String())
	for _, i := range insides {
		for id := range strings.FieldsSeq(i.ids) {
			t.Run(id, func(t *testing.T) {
				said, want := c.said(t, id), c.named(t, id, i.want)
				if !strings.Contains(said, want) {
					t.Errorf("the pod says %q, want %q", said, want)
				}
			})
		}
	}
}

// said is the log of a pod that has ended, and its last message.
func (c *testCluster) said(t *testing.T, name string) string {
	t.Helper()
	pods, message := c.client.CoreV1().Pods("inside"), ""
	c.await(t, time.Minute, name+" has ended", func(ctx context.Context) error {
		pod, err := pods.Get(ctx, name, metav1.GetOptions{})
		if err != nil {
			return err
		}
		if s := pod.Status.ContainerStatuses; len(s) == 0 || s[0].State.Terminated == nil {
			return fmt.Errorf("%s: %+v", pod.Status.Phase, s)
		}
		message = pod.Status.ContainerStatuses[0].State.Terminated.Message
		return nil
	})
	log, err := pods.GetLogs(name, &corev1.PodLogOptions{}).DoRaw(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return fmt.Sprintf("%s\nmessage: %s", log, message)
}

// named puts what the API says of the pod for the names in a text.
func (c *testCluster) named(t *testing.T, name, text string) string {
	t.Helper()
	pod, service := c.pod(t, "inside", name), c.service(t, "inside", "seen")
	node, err := c.client.CoreV1().Nodes().Get(t.Context(), pod.Spec.NodeName, metav1.GetOptions{})
	if err != nil {
		t.Fatal(err)
	}
	room, host := node.Status.Allocatable, ""
	for _, w := range c.workers {
		if w.Name == node.Name {
			host = w.IP
		}
	}
	return strings.NewReplacer("NAME", name, "HOSTIP", host, "PODIP", pod.Status.PodIP, "SERVICE", service.Spec.ClusterIP,
		"CPUS", fmt.Sprint(room.Cpu().Value()), "MEMORY", fmt.Sprint(room.Memory().Value())).Replace(text)
}

// TestConformanceOfHooks: a pod hears from the hooks of others.
func TestConformanceOfHooks(t *testing.T) {
	c := sharedCluster(t)
	running := func(name, more string) string {
		return fmt.Sprintf("apiVersion: v1\nkind: Pod\nmetadata: {name: %s}\nspec:\n  terminationGracePeriodSeconds: 5\n  containers: [{name: tools, image: %q, %s}]\n---\n", name, toolsRef, more)
	}
	p := space(t, c, "hooks", running("ear", "args: [hear]"))
	ip := c.pod(t, "hooks", "ear").Status.PodIP
	get := func(path string) string { return fmt.Sprintf("{httpGet: {host: %s, port: 8080, path: %s}}", ip, path) }
	exec := fmt.Sprintf("{exec: {command: [/tools, call, 'http://%s:8080/by-exec']}}", ip)
	p.apply(t, running("exec", "args: [cat], stdin: true, lifecycle: {postStart: "+exec+"}")+
		running("http", "args: [cat], stdin: true, lifecycle: {postStart: "+get("/by-http")+", preStop: "+get("/at-the-end")+"}"))
	p.run(t, "wait", "--for=condition=Ready", "pod", "--all", "--timeout=300s")
	if heard := p.run(t, "logs", "ear"); strings.Contains(heard, "/at-the-end") {
		t.Errorf("before the end: %s", heard)
	}
	p.run(t, "delete", "pod", "http", "--timeout=300s")
	heard := p.run(t, "logs", "ear")
	for id, path := range map[string]string{"hook-poststart-exec": "/by-exec", "hook-poststart-http": "/by-http", "hook-prestop-http": "/at-the-end"} {
		t.Run(id, func(t *testing.T) {
			if !strings.Contains(heard, "heard "+path) {
				t.Errorf("the pod has heard of %q", heard)
			}
		})
	}
}
