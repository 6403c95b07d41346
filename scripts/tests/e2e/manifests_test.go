package e2e

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/httpstream"
	"k8s.io/apimachinery/pkg/util/httpstream/spdy"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
	"k8s.io/client-go/tools/remotecommand"
)

// everydayObjects are the sources of everydayPod's volumes. The token Secret has no account yet.
const everydayObjects = `apiVersion: v1
kind: ConfigMap
metadata: {name: config}
data: {key: "%[1]s"}
---
apiVersion: v1
kind: Secret
metadata: {name: secret}
stringData: {key: "%[1]s"}
---
apiVersion: v1
kind: Secret
metadata: {name: early, annotations: {kubernetes.io/service-account.name: robot}}
type: kubernetes.io/service-account-token
---
`

// everydayPod nests each kind of volume in another. It is ready only if its probe's variable is expanded.
const everydayPod = `apiVersion: v1
kind: Pod
metadata: {name: app, labels: {version: "1"}}
spec:
  terminationGracePeriodSeconds: 1
  securityContext: {runAsUser: 1000, fsGroup: 2000}
  containers:
  - name: app
    image: %[1]s
    args: [sleep]
    env: [{name: DB, value: /etc/app/key}]
    readinessProbe: {exec: {command: [/tools, show, $(DB)]}, periodSeconds: 2, timeoutSeconds: 30}
    volumeMounts:
    - {name: config, mountPath: /etc/app}
    - {name: secret, mountPath: /etc/app/inner}
    - {name: projected, mountPath: /etc/app/inner/projected}
    - {name: downward, mountPath: /etc/app/inner/projected/conf/downward}
    - {name: secret, mountPath: /etc/app/inner/projected/conf/downward/file, subPath: key}
    - {name: optional, mountPath: /optional, subPath: tls.crt}
    - {name: scratch, mountPath: /scratch, subPath: not/yet, readOnly: true}
    - {name: data, mountPath: /data}
  - {name: root, image: %[1]s, args: [sleep], securityContext: {runAsUser: 0}, volumeMounts: [{name: data, mountPath: /data}]}
  volumes:
  - {name: config, configMap: {name: config}}
  - {name: secret, secret: {secretName: secret}}
  - {name: projected, projected: {sources: [{configMap: {name: config, items: [{key: key, path: conf/key}]}}]}}
  - {name: downward, downwardAPI: {items: [{path: version, fieldRef: {fieldPath: "metadata.labels['version']"}}]}}
  - {name: optional, secret: {secretName: absent, optional: true}}
  - {name: unused, secret: {secretName: absent}}
  - {name: scratch, emptyDir: {}}
  - {name: data, persistentVolumeClaim: {claimName: data}}
---
`

// TestEverydayManifests runs what public manifests and programs expect of a kubelet.
func TestEverydayManifests(t *testing.T) {
	c := sharedCluster(t)
	pod := fmt.Sprintf(everydayPod, toolsRef)
	p := space(t, c, "everyday", fmt.Sprintf(everydayObjects, "1")+dataClaim+pod)
	in := func(t *testing.T, container string, args ...string) string {
		t.Helper()
		return p.run(t, append([]string{"exec", "app", "-c", container, "--", "/tools"}, args...)...)
	}

	t.Run("nested volumes are updated", func(t *testing.T) {
		const conf = "file /etc/app/inner/projected/conf/"
		look := func() string {
			return in(t, "app", "look", "file /etc/app/key", "file /etc/app/inner/key", conf+"key", conf+"downward/version", conf+"downward/file")
		}
		if got := look(); got != strings.Repeat("644 1\n", 5) {
			t.Fatalf("at first the files are %q", got)
		}
		p.apply(t, fmt.Sprintf(everydayObjects, "2"))
		p.run(t, "label", "pod", "app", "version=2", "--overwrite")
		c.await(t, time.Minute, "the update of all but the subPath", func(context.Context) error {
			if got := look(); got != strings.Repeat("644 2\n", 4)+"644 1\n" {
				return fmt.Errorf("the files are %q", got)
			}
			return nil
		})
	})
	t.Run("a missing subPath is a directory", func(t *testing.T) {
		if got := in(t, "app", "look", "put /optional/f", "put /scratch/f"); strings.Count(got, "read-only file system") != 2 {
			t.Errorf("writes there get %q", got)
		}
	})
	t.Run("roots belong to the fsGroup", func(t *testing.T) {
		for _, root := range []string{"/etc/app", "/etc/app/inner", "/var/run/secrets/kubernetes.io/serviceaccount"} {
			if got := in(t, "app", "volume", root); !strings.HasSuffix(got, "group 2000, mode 2755") {
				t.Errorf("%s: %s", root, got)
			}
		}
	})
	t.Run("secrets are not swapped", func(t *testing.T) {
		mounts := in(t, "app", "show", "/proc/self/mounts")
		want := "ramfs "
		if kernelHasNoswap(t) {
			want = `tmpfs \S*noswap`
		}
		if !regexp.MustCompile(`(?m)^\S+ /etc/app/inner ` + want).MatchString(mounts) {
			t.Errorf("want %s; the mounts are\n%s", want, mounts)
		}
	})
	t.Run("exec over SPDY", func(t *testing.T) {
		const query = "container=app&command=/tools&command=look&command=user&stdout=true&stderr=true&tty=true"
		var out bytes.Buffer
		err := c.execOverSPDY(t, "everyday", "app", query, remotecommand.StreamOptions{Stdout: &out, Stderr: io.Discard})
		if err != nil || !strings.HasPrefix(out.String(), "1000:") {
			t.Errorf("with a terminal and stderr: %q, %v", &out, err)
		}
		err = c.execOverSPDY(t, "everyday", "app", query, remotecommand.StreamOptions{Stdin: strings.NewReader("x"), Stdout: io.Discard, Tty: true})
		if err == nil || !strings.Contains(err.Error(), "stdin=true") {
			t.Errorf("with input that the URL lacks: %v", err)
		}
	})
	t.Run("a token Secret waits for its account", func(t *testing.T) {
		p.run(t, "create", "serviceaccount", "robot")
		c.await(t, time.Minute, "the token", func(ctx context.Context) error {
			secret, err := c.client.CoreV1().Secrets("everyday").Get(ctx, "early", metav1.GetOptions{})
			if err == nil && (len(secret.Data["token"]) == 0 || len(secret.Data["ca.crt"]) == 0) {
				err = fmt.Errorf("the Secret has %d keys", len(secret.Data))
			}
			return err
		})
	})
	t.Run("the next pod can write what root has added", func(t *testing.T) {
		in(t, "root", "write", "/data/added", "by root")
		if got := in(t, "app", "look", "put /data/added"); !strings.Contains(got, "permission denied") {
			t.Fatalf("the same pod gets %q", got)
		}
		p.run(t, "delete", "pod", "app", "--timeout=300s")
		p.apply(t, pod)
		p.run(t, "wait", "--for=condition=Ready", "pod/app", "--timeout=300s")
		if got := in(t, "app", "look", "put /data/added", "file /data/added"); got != "<nil>\n660 new\n" {
			t.Errorf("the next pod gets %q", got)
		}
	})
}

// kernelHasNoswap asks the kernel without mounting anything.
func kernelHasNoswap(t *testing.T) bool {
	t.Helper()
	tmpfs, err := unix.Fsopen("tmpfs", unix.FSOPEN_CLOEXEC)
	if err != nil {
		t.Fatal(err)
	}
	defer unix.Close(tmpfs)
	return unix.FsconfigSetFlag(tmpfs, "noswap") == nil
}

// execOverSPDY runs a command with client-go, whose options need not match the query.
func (c *testCluster) execOverSPDY(t *testing.T, namespace, pod, query string, options remotecommand.StreamOptions) error {
	t.Helper()
	config, err := clientcmd.BuildConfigFromFlags("", c.kubeconfig())
	if err != nil {
		t.Fatal(err)
	}
	config.ServerName = "localhost"
	security, err := rest.TLSConfigFor(config)
	if err != nil {
		t.Fatal(err)
	}
	conn, err := c.dialAny(t.Context(), "tcp", "")
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	upgrader := connUpgrader{tls.Client(conn, security)}
	target := &url.URL{Scheme: "https", Host: "localhost", Path: "/api/v1/namespaces/" + namespace + "/pods/" + pod + "/exec", RawQuery: query}
	executor, err := remotecommand.NewSPDYExecutorForTransports(upgrader, upgrader, http.MethodPost, target)
	if err != nil {
		t.Fatal(err)
	}
	return executor.StreamWithContext(t.Context(), options)
}

// connUpgrader upgrades an open connection to SPDY. The one of client-go dials by itself, outside the lab.
type connUpgrader struct{ conn net.Conn }

func (u connUpgrader) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	r.Header.Set("Connection", "Upgrade")
	r.Header.Set("Upgrade", spdy.HeaderSpdy31)
	if err := r.Write(u.conn); err != nil {
		return nil, err
	}
	return http.ReadResponse(bufio.NewReader(u.conn), r)
}

func (u connUpgrader) NewConnection(resp *http.Response) (httpstream.Connection, error) {
	if resp.StatusCode != http.StatusSwitchingProtocols {
		return nil, fmt.Errorf("no upgrade: %s", resp.Status)
	}
	return spdy.NewClientConnection(u.conn)
}
