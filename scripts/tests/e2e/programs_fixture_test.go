package e2e

import (
	"bytes"
	"encoding/json"
	"errors"
	"flag"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/yaml"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/scripts/testenv"
)

var charts = flag.String("charts", "testdata/programs", "the directory with argo-cd.yaml and vault.yaml, such as their rendered charts")

// programImages stands in for the programs' own images, which only a registry has. All containers get one
// image with a shell, Git and Redis, and the large programs come from the host.
type programImages struct {
	archive string
	forge   string // has the programs
	bin     string // has their names
}

// argoComponents are the names under which Argo CD's one program runs.
var argoComponents = strings.Fields(`argocd argocd-application-controller argocd-repo-server argocd-server
	argocd-applicationset-controller argocd-notifications`)

func newProgramImages(t *testing.T) programImages {
	i := programImages{archive: testenv.Fetched(t, "gitops-image.tar"), forge: testenv.Fetched(t, "forge"), bin: t.TempDir()}
	link := func(name, program string) {
		testenv.Fetched(t, "forge/"+program)
		noError(t, os.Symlink("/forge/"+program, filepath.Join(i.bin, name)))
	}
	for _, name := range argoComponents {
		link(name, "argocd/bin/argocd")
	}
	link("vault", "vault/bin/vault")
	link("kube-scheduler", "kubernetes/bin/kube-scheduler")
	noError(t, os.WriteFile(filepath.Join(i.bin, "docker-entrypoint.sh"), []byte("#!/bin/sh\nexec \"$@\"\n"), 0o755))
	noError(t, os.Chmod(i.bin, 0o755))
	return i
}

// adapt returns the objects of a manifest, with pods that use the stand-ins.
func (i programImages) adapt(t *testing.T, manifest []byte) string {
	t.Helper()
	var out bytes.Buffer
	for objects := yaml.NewYAMLOrJSONDecoder(bytes.NewReader(manifest), 1<<10); ; {
		var obj map[string]any
		err := objects.Decode(&obj)
		if errors.Is(err, io.EOF) {
			return out.String()
		}
		noError(t, err)
		path := []string{"spec", "template", "spec"}
		if obj["kind"] == "Pod" {
			path = []string{"spec"}
		}
		if fields, found, _ := unstructured.NestedMap(obj, path...); found { // most kinds have none
			var spec corev1.PodSpec
			noError(t, runtime.DefaultUnstructuredConverter.FromUnstructured(fields, &spec))
			i.adaptPod(&spec)
			fields, err = runtime.DefaultUnstructuredConverter.ToUnstructured(&spec)
			noError(t, err)
			noError(t, unstructured.SetNestedMap(obj, fields, path...))
		}
		if obj != nil {
			noError(t, json.NewEncoder(&out).Encode(obj))
		}
	}
}

func (i programImages) adaptPod(spec *corev1.PodSpec) {
	fromHost := func(name, path string) corev1.Volume {
		return corev1.Volume{Name: name, VolumeSource: corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: path}}}
	}
	spec.Volumes = append(spec.Volumes, fromHost("forge", i.forge), fromHost("programs", i.bin))
	if spec.SecurityContext == nil {
		spec.SecurityContext = &corev1.PodSecurityContext{}
	}
	spec.SecurityContext.RunAsUser = new(ptr.Deref(spec.SecurityContext.RunAsUser, 999)) // the user of their images
	for _, containers := range [][]corev1.Container{spec.InitContainers, spec.Containers} {
		for n := range containers {
			c := &containers[n]
			if strings.Contains(c.Image, "redis") {
				c.Command = []string{"redis-server", "--protected-mode", "no"}
			}
			c.Image, c.ImagePullPolicy = "test/gitops:1", corev1.PullNever
			c.VolumeMounts = append(c.VolumeMounts,
				corev1.VolumeMount{Name: "forge", MountPath: "/forge", ReadOnly: true},
				corev1.VolumeMount{Name: "programs", MountPath: "/usr/local/bin", ReadOnly: true})
			c.Env = append(c.Env,
				corev1.EnvVar{Name: "PATH", Value: "/usr/local/bin:/bin:/usr/bin"},
				corev1.EnvVar{Name: "ARGOCD_GPG_ENABLED", Value: "false"})
		}
	}
}

// install applies a manifest in a namespace, and returns a client for that.
func (i programImages) install(t *testing.T, c *testCluster, namespace, file string) *clientProgram {
	t.Helper()
	manifest, err := os.ReadFile(file)
	noError(t, err)
	p := c.sheepctl(t)
	p.namespace = namespace
	p.run(t, "create", "namespace", namespace)
	if out, code := p.try(t, i.adapt(t, manifest), "apply", "--server-side", "-f", "-"); code != 0 {
		t.Fatalf("apply %s: %s", file, out)
	}
	t.Cleanup(func() {
		if t.Failed() {
			pods, _ := p.try(t, "", "get", "pods")
			logs, _ := p.try(t, "", "logs", "--selector=!none", "--prefix", "--tail=15", "--ignore-errors")
			t.Logf("the namespace %s has\n%s\n%s", namespace, pods, logs)
		}
	})
	return p
}

// codeBlock returns the first block of a page of the manual that has the text.
func codeBlock(t *testing.T, page, text string) string {
	t.Helper()
	data, err := os.ReadFile("../../../cmd/docs/" + page)
	noError(t, err)
	for i, part := range strings.Split(string(data), "```") {
		if _, block, _ := strings.Cut(part, "\n"); i%2 == 1 && strings.Contains(block, text) {
			return block
		}
	}
	t.Fatalf("%s has no block with %q", page, text)
	return ""
}
