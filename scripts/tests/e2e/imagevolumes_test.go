package e2e

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/registry"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/static"
	"github.com/google/go-containerregistry/pkg/v1/types"

	"github.com/shepherd-project/shepherd/scripts/daemons"
)

const modelRef = "127.0.0.1:5000/model:1"

// privateRegistry serves modelRef on a worker's loopback, to the user "u" with the password "p".
// push replaces the image by one with a layer for each "path=content", and returns its digest.
func privateRegistry(t *testing.T, w *daemons.Host) (push func(files ...string) string) {
	store := registry.New(registry.Logger(log.New(io.Discard, "", 0)))
	open := httptest.NewServer(store)
	t.Cleanup(open.Close)
	private := &httptest.Server{Config: &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if user, password, _ := r.BasicAuth(); user != "u" || password != "p" {
			w.Header().Set("WWW-Authenticate", `Basic realm="test"`)
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		store.ServeHTTP(w, r)
	})}}
	inNetworkOf(t, w.Machine, func(int) (err error) {
		private.Listener, err = net.Listen("tcp", "127.0.0.1:5000")
		return err
	})
	private.Start()
	t.Cleanup(private.Close)
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	return func(files ...string) string {
		img := empty.Image
		for _, file := range files {
			path, content, _ := strings.Cut(file, "=")
			var layer bytes.Buffer
			archive := tar.NewWriter(&layer)
			check(archive.WriteHeader(&tar.Header{Name: path, Mode: 0o666, Size: int64(len(content))}))
			_, err := io.WriteString(archive, content)
			check(errors.Join(err, archive.Close()))
			img, err = mutate.AppendLayers(img, static.NewLayer(layer.Bytes(), types.DockerUncompressedLayer))
			check(err)
		}
		ref, err := name.ParseReference(open.Listener.Addr().String() + "/model:1")
		check(err)
		check(remote.Write(ref, img))
		digest, err := img.Digest()
		check(err)
		return digest.String()
	}
}

func imageVolumePod(name, ref, policy, subPath string) string {
	return fmt.Sprintf(`apiVersion: v1
kind: Pod
metadata: {name: %s}
spec:
  terminationGracePeriodSeconds: 1
  securityContext: {runAsUser: 1000, fsGroup: 1000}
  imagePullSecrets: [{name: registry}]
  volumes:
  - {name: model, image: {reference: %q, pullPolicy: %s}}
  - {name: programs, image: {reference: %[5]s}}
  containers:
  - name: c
    image: %[5]s
    command: [/programs/tools, sleep]
    volumeMounts: [{name: model, mountPath: /model}, {name: model, mountPath: /part, subPath: %[4]s}, {name: programs, mountPath: /programs}]
---
`, name, ref, policy, subPath, toolsRef)
}

// wantFailure runs a command that must fail and say why.
func (p *clientProgram) wantFailure(t *testing.T, stdin, args, why string) {
	t.Helper()
	if out, code := p.try(t, stdin, strings.Fields(args)...); code == 0 || !strings.Contains(out, why) {
		t.Errorf("%s: exit code %d, want a failure with %q:\n%s", args, code, why, out)
	}
}

func TestImagesAsVolumes(t *testing.T) {
	const status = " -o jsonpath={.status.containerStatuses[0]}"
	c := ownCluster(t, 1)
	p, w := c.sheepctl(t), c.workers[0]
	push := privateRegistry(t, w)
	first := push("dir/weights=hidden", "gone=x", "dir/weights=first", ".wh.gone")
	p.wantFailure(t, imageVolumePod("bad", "", "Always", "dir"), "apply -f -", "image.reference: Required")
	p.wantFailure(t, imageVolumePod("bad", modelRef, "Often", "dir"), "apply -f -", "image.pullPolicy: Unsupported")
	p.apply(t, imageVolumePod("a", modelRef, "Always", "dir")+imageVolumePod("never", "127.0.0.1:5000/none:1", "Never", "dir")+
		imageVolumePod("invalid", "NO::", "IfNotPresent", "dir")+imageVolumePod("subpath", toolsRef, "Never", "missing"))
	for pod, want := range map[string]string{
		"a": `volume \"model\": Back-off pulling`, "never": "ErrImageNeverPull", "invalid": "InvalidImageName", "subpath": `\"missing\": no such file`,
	} {
		c.awaitOutput(t, p, "get pod "+pod+status, want)
	}
	c.awaitOutput(t, p, "events --for pod/a", `Failed to pull image "`+modelRef)

	p.run(t, "create", "secret", "docker-registry", "registry", "--docker-server=127.0.0.1:5000", "--docker-username=u", "--docker-password=p")
	shows := func(pod, content, digest string) {
		t.Helper()
		c.awaitOutput(t, p, "exec "+pod+" -- /programs/tools show /model/dir/weights", content)
		c.awaitOutput(t, p, "exec "+pod+" -- /programs/tools show /part/weights", content)
		c.awaitOutput(t, p, "get pod "+pod+status, `"imageRef":"127.0.0.1:5000/model@`+digest)
	}
	shows("a", "first", first)
	p.wantFailure(t, "", "exec a -- /tools show /model/gone", "no such file")
	p.wantFailure(t, "", "exec a -- /tools write /part/weights x", "read-only file system")
	p.wantFailure(t, "", "image --data-dir "+w.Data()+" rm "+modelRef, "in use by default/a")

	second := push("dir/weights=second")
	p.apply(t, imageVolumePod("cached", modelRef, "IfNotPresent", "dir"))
	shows("cached", "first", first)
	p.apply(t, imageVolumePod("fresh", modelRef, "Always", "dir"))
	shows("fresh", "second", second)

	// The first image has no name now. It outlasts a prune, the agent and the container.
	p.run(t, "delete", "pod", "fresh", "--timeout=300s")
	p.run(t, "image", "--data-dir", w.Data(), "rm", modelRef)
	eachHost(t, c.workers, killDaemon)
	eachHost(t, c.workers, startDaemon)
	p.run(t, "set", "image", "pod/a", "c="+webRef)
	c.awaitOutput(t, p, "get pod a"+status, `"restartCount":1`)
	shows("a", "first", first)

	p.run(t, "delete", "pods", "--all", "--timeout=300s")
	if left := strings.Join(traces(t, c, w), "\n"); strings.Contains(left, "/volumes/") {
		t.Errorf("the pods left:\n%s", left)
	}
}
