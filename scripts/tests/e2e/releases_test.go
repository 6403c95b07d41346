package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// writeFiles makes a directory with these files, such as a chart.
func writeFiles(t *testing.T, files map[string]string) (dir string) {
	t.Helper()
	dir = t.TempDir()
	for name, text := range files {
		path := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

// hook is an object that Helm makes and waits for, around the others of a chart.
func hook(kind, name, when, spec string) string {
	return fmt.Sprintf("kind: %s\nmetadata:\n  name: %s\n  annotations: {helm.sh/hook: %q, helm.sh/hook-delete-policy: before-hook-creation}\nspec: %s\n", kind, name, when, spec)
}

// hookPod exits with that code, a template of the chart.
func hookPod(code string) string {
	return fmt.Sprintf("{restartPolicy: Never, containers: [{name: tools, image: %s, args: [exit, %q]}]}", toolsRef, code)
}

// TestHelmHooks: Helm runs Jobs before and after an upgrade, and tests a release with a pod. An
// upgrade whose Job fails is reported, and undone by a rollback.
func TestHelmHooks(t *testing.T) {
	c := sharedCluster(t)
	job := func(code string) string { return "{backoffLimit: 0, template: {spec: " + hookPod(code) + "}}" }
	chart := writeFiles(t, map[string]string{
		"Chart.yaml":            "apiVersion: v2\nname: hooks\nversion: 0.1.0\n",
		"values.yaml":           "code: 0\nreplicas: 1\n",
		"templates/all.yaml":    strings.Replace(manifest("hooked", 1), "replicas: 1", "replicas: {{ .Values.replicas }}", 1),
		"templates/before.yaml": "apiVersion: batch/v1\n" + hook("Job", "before", "pre-install,pre-upgrade", job("0")),
		"templates/after.yaml":  "apiVersion: batch/v1\n" + hook("Job", "after", "post-install,post-upgrade", job("{{ .Values.code }}")),
		"templates/test.yaml":   "apiVersion: v1\n" + hook("Pod", "asks", "test", hookPod("0")),
	})
	for _, name := range []string{"helm3", "helm4"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			path := testenv.Fetched(t, name)
			space := emptySpace(t, c, "hooks-"+name)
			helm := *space
			helm.path = path
			helm.steps(t, []step{
				{args: "install hooked " + chart + " --wait --timeout=300s", want: []string{"STATUS: deployed"}},
				{args: "test hooked --logs --timeout=300s", want: []string{"Succeeded", "out"}},
				{args: "upgrade hooked " + chart + " --wait --timeout=300s --set replicas=2,code=3", want: []string{"post-upgrade hooks failed", "UPGRADE FAILED"}, refused: true},
				{args: "rollback hooked 1 --wait --timeout=300s", want: []string{"Rollback was a success"}},
				{args: "status hooked", want: []string{"STATUS: deployed", "REVISION: 3"}},
			})
			space.steps(t, []step{
				{args: "get deployment hooked -o jsonpath={.status.readyReplicas}", want: []string{"1"}},
				{args: "get jobs", want: []string{"before", "after"}},
			})
		})
	}
}

const reader = `apiVersion: apps/v1
kind: Deployment
metadata: {name: reader}
spec:
  strategy: {type: Recreate}
  selector: {matchLabels: {app: reader}}
  template:
    metadata: {labels: {app: reader}}
    spec:
      terminationGracePeriodSeconds: 1
      volumes: [{name: texts, configMap: {name: texts}}]
      initContainers: [{name: show, image: tools, args: [show, /texts/text], volumeMounts: [{name: texts, mountPath: /texts}]}]
      containers: [{name: main, image: tools, args: [sleep]}]
`

// TestKustomize applies a directory. A file that has changed gives its ConfigMap another name,
// so the Deployment that reads it is rolled out.
func TestKustomize(t *testing.T) {
	c := sharedCluster(t)
	for name, client := range map[string]func(testing.TB) *clientProgram{"sheepctl": c.sheepctl, "kubectl": c.kubectl} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := client(t)
			p.namespace = emptySpace(t, c, "kustomized-by-"+name).namespace
			image, tag, _ := strings.Cut(toolsRef, ":")
			dir := writeFiles(t, map[string]string{"reader.yaml": reader, "kustomization.yaml": fmt.Sprintf(
				"resources: [reader.yaml]\nconfigMapGenerator: [{name: texts, files: [text]}]\nimages: [{name: tools, newName: %s, newTag: %q}]\n", image, tag)})
			for _, text := range []string{"the first text", "the second text"} {
				if err := os.WriteFile(filepath.Join(dir, "text"), []byte(text), 0o600); err != nil {
					t.Fatal(err)
				}
				p.steps(t, []step{
					{args: "diff -k " + dir, want: []string{text}, refused: true}, // its exit code says that there are differences
					{args: "apply -k " + dir, want: []string{"configmap/texts-", "deployment.apps/reader"}},
					{args: "rollout status deployment/reader --timeout=300s", want: []string{"successfully rolled out"}},
					{args: "logs deployment/reader -c show", want: []string{text}},
				})
			}
			p.run(t, "delete", "-k", dir, "--timeout=300s")
		})
	}
}
