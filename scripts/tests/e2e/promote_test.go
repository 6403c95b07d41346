package e2e

import (
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"testing"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/static"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/google/go-containerregistry/pkg/v1/types"
	"github.com/google/go-containerregistry/pkg/v1/validate"
)

// TestPromoteExportAndCopyImports takes one image from staging to production and out of the cluster.
func TestPromoteExportAndCopyImports(t *testing.T) {
	c := sharedCluster(t)
	p, r, dir := c.sheepctl(t), newReleases(t), t.TempDir()
	admin := imageUser{t, p}
	for _, namespace := range []string{"tested", "live"} {
		p.run(t, "create", "namespace", namespace)
		p.afterwards(t, "delete", "namespace", namespace, "--timeout=300s")
	}
	admin.exits(0, "access grant promoter --role edit -n live --file "+dir+"/ci")
	admin.exits(0, "access grant promoter --role view -n tested")
	p.afterwards(t, "access", "revoke", "promoter")
	client := *p
	client.kubeconfig = dir + "/ci"
	ci := imageUser{t, &client}

	archive := r.archive("job:1", "1")
	for _, where := range []string{"-n tested", "--all-nodes"} {
		admin.exits(1, "image import "+where+" "+forOtherCPU(t, archive), "is built for s390x", "--platform linux/"+runtime.GOARCH)
	}
	if out := admin.exits(0, "image import --nodes w1 -n tested "+archive); strings.Contains(out, "transport") {
		t.Errorf("a library's log has reached the user:\n%s", out)
	}
	digest := regexp.MustCompile(`sha256:\w+`).FindString(ci.exits(0, "image list -n tested -o wide"))
	ci.exits(1, "image import -n live --from tested/job:1", "namespaces/images")
	ci.exits(1, "image export -n tested job@"+digest+" "+dir+"/stolen.tar", "namespaces/images", "who may import there")
	ci.exits(1, "image export -n live cluster.local/tested/job@"+digest+" "+dir+"/stolen.tar", "has no image")
	admin.exits(0, "access revoke promoter -n tested")
	admin.exits(0, "access grant promoter --role edit -n tested")
	ci.exits(1, "image import -n live --from tested/job:2", "has no image")
	ci.exits(1, "image import -n live --from job:1", "NAMESPACE/NAME")
	ci.exits(0, "image import -n live --from tested/job:1", "uploaded 0 B", "w2: imported cluster.local/live/job:1")
	ci.exits(0, "image list -n live -o wide", digest)
	ci.exits(0, "run promoted -n live --image cluster.local/live/job:1")
	ci.exits(0, "wait -n live pod/promoted --for=condition=Ready --timeout=300s")

	ci.exits(0, "image export -n live job:1 "+dir+"/job.tar", "exported cluster.local/live/job:1")
	ci.exits(1, "image export -n live job:1 "+dir+"/job.tar", "exists")
	if got, want := configOf(t, dir+"/job.tar"), configOf(t, archive); got != want {
		t.Errorf("the exported image has the ID %s, want %s", got, want)
	}
	ci.exits(0, "image rm -n tested job:1")
	ci.exits(0, "image import --nodes w2 -n tested "+dir+"/job.tar")
	ci.exits(0, "image list -n tested -o wide", digest)

	// Only a ConfigMap and a custom object name these two, and each is on one node.
	admin.exits(0, "image import --nodes w1 "+r.archive("weekly:1", "weekly"))
	p.afterwards(t, "image", "rm", "--all-nodes", "weekly:1")
	ci.exits(0, "create configmap jobs -n tested --from-literal image=weekly:1")
	p.apply(t, reportDefinition)
	p.afterwards(t, "delete", "crd", "reports.promote.test")
	admin.exits(0, "wait crd/reports.promote.test --for=condition=Established --timeout=300s")
	const report = `{apiVersion: promote.test/v1, kind: Report, metadata: {name: weekly},
 spec: {repository: cluster.local/tested/job, tag: 1}}`
	if out, code := p.try(t, "---\n"+report, "apply", "-n", "tested", "-f", "-"); code != 0 {
		t.Fatalf("apply: %s", out)
	}
	ci.exits(1, "image rm -n tested job:1", "in use by reports.promote.test/weekly")
	for _, name := range []string{"w1: cluster.local/tested/job@", "w2: docker.io/library/weekly:1"} {
		node, image, _ := strings.Cut(name, ": ")
		c.awaitOutput(t, p, "image list --nodes "+node, image)
	}
	admin.exits(0, "image export --nodes w2 weekly:1 "+dir+"/weekly.tar")
	configOf(t, dir+"/weekly.tar")
	ci.exits(1, "image export --nodes w2 weekly:1 "+dir+"/stolen.tar", "nodes/images")
}

// TestDoctorNamesTheCPU has a program that the kernel cannot run, in an image that no import has checked.
func TestDoctorNamesTheCPU(t *testing.T) {
	c := sharedCluster(t)
	p := c.sheepctl(t)
	p.run(t, "create", "namespace", "foreign")
	p.afterwards(t, "delete", "namespace", "foreign", "--timeout=300s")
	r := releases{t, static.NewLayer(tarOf(t, "webapp", []byte("\x7fELF for another CPU")), types.DockerUncompressedLayer)}
	archive := forOtherCPU(t, r.archive("job:1", "1"))
	p.run(t, "create", "--raw", "/api/v1/nodes/w1/images", "-f", archive) // as the sheepctl of v0.11.0 does
	p.afterwards(t, "image", "rm", "--nodes", "w1", "job:1")
	p.afterwards(t, "delete", "pod", "-n", "foreign", "job")
	p.run(t, "run", "job", "-n", "foreign", "--image", "job:1", "--overrides", `{"spec":{"nodeName":"w1"}}`)
	p.awaitShows(t, c, "s390x", "doctor", "-n", "foreign")
	out, _ := p.try(t, "", "doctor", "-n", "foreign")
	if out = strings.Join(strings.Fields(out), " "); !strings.Contains(out, runtime.GOARCH+" CPU") || strings.Contains(out, "cause is unknown") {
		t.Errorf("doctor does not name the CPU as the cause: %s", out)
	}
}

// configOf validates an archive with another program's library, and returns the ID of its image.
func configOf(t *testing.T, path string) string {
	t.Helper()
	img, err := tarball.ImageFromPath(path, nil)
	if err == nil {
		err = validate.Image(img)
	}
	if err != nil {
		t.Fatal(err)
	}
	id, err := img.ConfigName()
	if err != nil {
		t.Fatal(err)
	}
	return id.String()
}

func forOtherCPU(t *testing.T, archive string) string {
	t.Helper()
	img, err := tarball.ImageFromPath(archive, nil)
	if err != nil {
		t.Fatal(err)
	}
	config, err := img.ConfigFile()
	if err != nil {
		t.Fatal(err)
	}
	config.Architecture = "s390x"
	path := filepath.Join(t.TempDir(), "other.tar")
	if img, err = mutate.ConfigFile(img, config); err == nil {
		err = tarball.WriteToFile(path, name.MustParseReference("job:1"), img)
	}
	if err != nil {
		t.Fatal(err)
	}
	return path
}

const reportDefinition = `apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: reports.promote.test}
spec:
  group: promote.test
  scope: Namespaced
  names: {plural: reports, kind: Report}
  versions:
  - {name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}`
