package main

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/shepherd-project/shepherd/cluster/join"
)

const gadgetDefinition = `apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: gadgets.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {kind: Gadget, plural: gadgets}
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}]
`

// fluxApp is the application of testdata/flux.yaml, in a namespace of its own.
type fluxApp struct {
	t               *testing.T
	server          *testServer
	ctl             func(*testServer, ...string) (string, bool)
	flux, namespace string
	file            string
}

func (a fluxApp) run(args ...string) string {
	a.t.Helper()
	out, ok := a.ctl(a.server, append(args, "-n", a.namespace)...)
	if !ok {
		a.t.Fatalf("sheepctl %q: %s", args, out)
	}
	return out
}

func (a fluxApp) write(text string) {
	noError(a.t, os.WriteFile(a.file, []byte(strings.ReplaceAll(text, "NAMESPACE", a.namespace)), 0o600))
}

func (a fluxApp) reconcile() string {
	a.t.Helper()
	out, err := exec.Command(a.flux, filepath.Join(a.server.dir, join.KubeconfigFile), a.file).CombinedOutput()
	if err != nil {
		a.t.Fatalf("flux: %v: %s", err, out)
	}
	return string(out)
}

func (a fluxApp) objects() []unstructured.Unstructured {
	var list unstructured.UnstructuredList
	noError(a.t, list.UnmarshalJSON([]byte(a.run("get", "-f", a.file, "-o", "json", "--show-managed-fields"))))
	return list.Items
}

// content is what Flux must leave as it is, by object.
func (a fluxApp) content() map[string][]any {
	all := map[string][]any{}
	for _, o := range a.objects() {
		annotations := o.GetAnnotations()
		delete(annotations, corev1.LastAppliedConfigAnnotation)
		if len(annotations) == 0 {
			annotations = nil
		}
		all[o.GetKind()+"/"+o.GetName()] = []any{o.GetUID(), o.GetFinalizers(), annotations, o.Object["spec"], o.Object["data"]}
	}
	return all
}

// untrack leaves the objects as v0.4.0 stored them before a server-side apply.
func (a fluxApp) untrack() {
	a.run("patch", "-f", a.file, "--type=merge", "-p", `{"metadata":{"managedFields":[{}]}}`)
}

// addBeforeFirstApply leaves them as it did after one.
func (a fluxApp) addBeforeFirstApply() {
	a.untrack()
	a.run("annotate", "-f", a.file, "--field-manager=other", "tracked=yes")
	for _, o := range a.objects() {
		entries, err := json.Marshal(o.GetManagedFields())
		noError(a.t, err)
		renamed := strings.ReplaceAll(string(entries), "unrecorded-changes", "before-first-apply")
		a.run("patch", o.GetKind(), o.GetName(), "--type=merge", "-p", `{"metadata":{"managedFields":`+renamed+`}}`)
	}
}

// TestFlux lets Flux take over what kubectl has applied and others have added to.
//
//gate:ci Flux pruned the fields of others, and deleted a volume
func TestFlux(t *testing.T) {
	server, dir := bootstrap(t, "a"), t.TempDir()
	a := fluxApp{t: t, server: server, ctl: sheepctl(t), flux: dir + "/flux", namespace: "default", file: dir + "/app.yaml"}
	if out, err := exec.Command("go", "build", "-C", "../../scripts/internal/flux", "-o", a.flux, ".").CombinedOutput(); err != nil {
		t.Fatalf("build flux: %v: %s", err, out)
	}
	manifests, err := os.ReadFile("testdata/flux.yaml")
	noError(t, err)
	a.write(gadgetDefinition)
	a.run("create", "-f", a.file)
	for name, age := range map[string]func(fluxApp){"new": func(fluxApp) {}, "untracked": fluxApp.untrack, "applied-earlier": fluxApp.addBeforeFirstApply} {
		t.Run(name, func(t *testing.T) {
			a.t, a.namespace = t, name
			a.run("create", "namespace", name)
			a.run("wait", "--for=create", "serviceaccount/default", "--timeout=3m")
			a.write(string(manifests))
			a.run("apply", "-f", a.file)
			a.run("patch", "secret/app", "--field-manager=operator", "-p", `{"stringData":{"password":"generated"}}`)
			a.run("patch", "gadget/app", "--field-manager=operator", "--type=merge", "-p", `{"metadata":{"finalizers":["example.com/keep"]},"spec":{"id":7}}`)
			a.run("scale", "deployment/app", "--replicas=3")
			a.run("wait", "--for=jsonpath={.status.phase}=Bound", "pvc/bound", "--timeout=3m")
			a.run("wait", "--for=jsonpath={.status.replicas}=3", "deployment/app", "--timeout=3m")
			age(a)

			want, out := a.content(), ""
			for range 3 {
				out = a.reconcile()
			}
			for object, got := range a.content() {
				if !reflect.DeepEqual(got, want[object]) {
					t.Errorf("%s:\n got %v\nwant %v", object, got, want[object])
				}
			}
			if strings.Count(out, " unchanged") != len(want) {
				t.Errorf("Flux does not settle:\n%s", out)
			}

			a.write(strings.Replace(string(manifests), ", dropped: later", "", 1))
			a.reconcile()
			if got, want := a.run("get", "secret/app", "-o", "jsonpath={.data}"), `{"password":"Z2VuZXJhdGVk","user":"YXBw"}`; got != want {
				t.Errorf("after a key has left the manifest: %s, want %s", got, want)
			}
		})
	}
}
