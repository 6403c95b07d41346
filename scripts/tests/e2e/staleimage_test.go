package e2e

import (
	"archive/tar"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/registry"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/static"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/google/go-containerregistry/pkg/v1/types"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/scripts/daemons"
)

const releaseHost = "127.0.0.1:5002"

// releaseRegistry has releases of webapp, and serves them at releaseHost on the loopback of workers.
type releaseRegistry struct {
	t       *testing.T
	store   http.Handler
	pushTo  string
	limited atomic.Bool // it responds with 429
}

func newReleaseRegistry(t *testing.T) *releaseRegistry {
	r := &releaseRegistry{t: t, store: registry.New(registry.Logger(log.New(io.Discard, "", 0)))}
	open := httptest.NewServer(r.store)
	t.Cleanup(open.Close)
	r.pushTo = open.Listener.Addr().String()
	return r
}

func (r *releaseRegistry) must(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

func (r *releaseRegistry) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	if r.limited.Load() {
		w.Header().Set("Retry-After", "11") // too long for a pull to wait
		w.WriteHeader(http.StatusTooManyRequests)
		return
	}
	r.store.ServeHTTP(w, req)
}

func (r *releaseRegistry) serveOn(w *daemons.Host) {
	server := &httptest.Server{Config: &http.Server{Handler: r}}
	inNetworkOf(r.t, w.Machine, func(int) (err error) {
		server.Listener, err = net.Listen("tcp", releaseHost)
		return err
	})
	server.Start()
	r.t.Cleanup(server.Close)
}

// release returns an image whose digest depends on its version.
func (r *releaseRegistry) release(version string) v1.Image {
	program, err := os.ReadFile(filepath.Join(binDir, "webapp"))
	r.must(err)
	img, err := mutate.AppendLayers(empty.Image, static.NewLayer(tarOf(r.t, "webapp", program), types.DockerUncompressedLayer))
	r.must(err)
	img, err = mutate.Config(img, v1.Config{Entrypoint: []string{"/webapp"}, Env: []string{"RELEASE=" + version}})
	r.must(err)
	return img
}

// push returns the digest that the repository and tag now have.
func (r *releaseRegistry) push(tagged, version string) string {
	ref, err := name.ParseReference(r.pushTo + "/" + tagged)
	r.must(err)
	img := r.release(version)
	r.must(remote.Write(ref, img))
	digest, err := img.Digest()
	r.must(err)
	return digest.String()
}

// archive returns a file for an import.
func (r *releaseRegistry) archive(tagged, version string) string {
	path := filepath.Join(r.t.TempDir(), "image.tar")
	tag, err := name.NewTag(releaseHost + "/" + tagged)
	r.must(err)
	r.must(tarball.WriteToFile(path, tag, r.release(version)))
	return path
}

func tarOf(t *testing.T, file string, program []byte) []byte {
	var layer bytes.Buffer
	archive := tar.NewWriter(&layer)
	if err := archive.WriteHeader(&tar.Header{Name: file, Mode: 0o755, Size: int64(len(program))}); err != nil {
		t.Fatal(err)
	}
	_, err := archive.Write(program)
	if err := errors.Join(err, archive.Close()); err != nil {
		t.Fatal(err)
	}
	return layer.Bytes()
}

// awaitContainers waits until the selected pods' containers match the wanted texts, one each. The text of
// a container is "running DIGEST", or the message with which it waits.
func (c *testCluster) awaitContainers(t *testing.T, p *clientProgram, selector string, want ...string) {
	t.Helper()
	const format = `{{range .items}}{{range .status.containerStatuses}}` +
		`{{if .state.running}}running {{.imageID}}{{else if .state.waiting}}{{.state.waiting.message}}{{end}}{{end}};;{{end}}`
	c.await(t, 3*time.Minute, fmt.Sprintf("pods %s with %q", selector, want), func(context.Context) error {
		out, _ := p.try(t, "", "get", "pods", "-l", selector, "-o", "go-template="+format)
		got := strings.Split(strings.TrimSuffix(strings.TrimSpace(out), ";;"), ";;")
		for _, text := range want {
			i := slices.IndexFunc(got, func(state string) bool { return strings.Contains(state, text) })
			if i < 0 {
				return errors.New(out)
			}
			got = slices.Delete(got, i, i+1)
		}
		if len(got) > 0 {
			return errors.New(out)
		}
		return nil
	})
}

// TestRateLimitedRolloutWaits pushes a new latest, while both nodes have the old one and get 429.
func TestRateLimitedRolloutWaits(t *testing.T) {
	c := sharedCluster(t)
	r := newReleaseRegistry(t)
	for _, w := range c.workers {
		r.serveOn(w)
	}
	const app = releaseHost + "/app"
	template := func(name, more string) string {
		return fmt.Sprintf("template: {metadata: {labels: {app: %s}}, spec: {%sterminationGracePeriodSeconds: 0, "+
			"containers: [{name: c, image: %q}]}}", name, more, app)
	}
	workload := func(kind, name, node string) string {
		return fmt.Sprintf("---\napiVersion: apps/v1\nkind: %s\nmetadata: {name: %s}\nspec: {selector: {matchLabels: {app: %[2]s}}, %s}\n",
			kind, name, template(name, "nodeSelector: {kubernetes.io/hostname: "+node+"}, "))
	}
	old := "running " + app + "@" + r.push("app:latest", "old")
	p := emptySpace(t, c, "limited")
	p.apply(t, workload("Deployment", "web", "w1")+workload("StatefulSet", "db", "w2"))
	c.awaitContainers(t, p, "app", old, old)

	current := "running " + app + "@" + r.push("app:latest", "new")
	r.limited.Store(true)
	p.run(t, "delete", "pods", "--all")
	c.awaitContainers(t, p, "app", old, old)
	c.awaitOutput(t, p, "events", "RegistryBypassed")

	const waits = "no pod of this revision has run"
	p.run(t, "rollout", "restart", "deployment/web", "statefulset/db")
	p.apply(t, "apiVersion: batch/v1\nkind: Job\nmetadata: {name: migrate}\nspec: {"+template("migrate", "restartPolicy: Never, ")+"}")
	c.awaitContainers(t, p, "app=web", old, waits)
	c.awaitContainers(t, p, "app=db", waits)
	c.awaitContainers(t, p, "app=migrate", "429 Too Many Requests")

	r.limited.Store(false)
	c.awaitContainers(t, p, "app", current, current, current)
}

// TestImportComesBeforeTheRegistry has a node that joins after an import, and a registry with that name.
func TestImportComesBeforeTheRegistry(t *testing.T) {
	c := ownCluster(t, 1)
	r := newReleaseRegistry(t)
	pod := func(name string) string {
		return fmt.Sprintf("apiVersion: v1\nkind: Pod\nmetadata: {name: %s, labels: {app: %[1]s}}\n"+
			"spec: {nodeName: w2, terminationGracePeriodSeconds: 0, containers: [{name: c, image: %q}]}", name, releaseHost+"/"+name+":1")
	}
	p := c.sheepctl(t)
	r.push("copied:1", "a stranger's")
	pushed := r.push("lost:1", "a stranger's")
	p.run(t, "image", "import", "--all-nodes", r.archive("copied:1", "ours"))
	p.run(t, "image", "import", "--all-nodes", r.archive("lost:1", "lost"))
	record := p.run(t, "get", "configmap", "-n", "kube-system", wire.ImportRecordName, "-o", "jsonpath={.data.images}")
	imported := strings.Replace(strings.Fields(record)[0], ":1@", "@", 1)

	r.must(c.addWorker(2))
	r.serveOn(c.workers[1])
	p.apply(t, pod("copied"))
	c.awaitContainers(t, p, "app=copied", "running "+imported)

	r.must(c.workers[0].PowerOff())
	p.apply(t, pod("lost"))
	c.awaitContainers(t, p, "app=lost", "the image was imported, and cannot be copied")
	p.run(t, "patch", "configmap", "-n", "kube-system", wire.ImportRecordName, "-p", `{"data":{"images":""}}`)
	c.awaitContainers(t, p, "app=lost", "running "+releaseHost+"/lost@"+pushed)
}
