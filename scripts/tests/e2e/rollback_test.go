package e2e

import (
	"fmt"
	"strings"
	"testing"

	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// TestAutomaticRollback: the clients that wait for a rollout report its failure, although the old
// pod serves. Helm 4 judges with kstatus, the library of Flux's health checks.
func TestAutomaticRollback(t *testing.T) {
	c := sharedCluster(t)
	template := strings.Replace(manifest("guarded", 1), "spec:\n", "  annotations: {shepherd.io/auto-rollback: 'true'}\nspec:\n  progressDeadlineSeconds: {{ .Values.deadline }}\n", 1)
	chart := writeFiles(t, map[string]string{
		"Chart.yaml":         "apiVersion: v2\nname: guarded\nversion: 0.1.0\n",
		"values.yaml":        "deadline: 600\nimage: " + webRef + "\n",
		"templates/all.yaml": strings.Replace(template, webRef, "{{ .Values.image }}", 1),
	})
	for name, failure := range map[string]string{"helm3": "context deadline exceeded", "helm4": "Progress deadline exceeded"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			space := emptySpace(t, c, "rollback-"+name)
			helm, kubectl := *space, *space
			helm.path, kubectl.path = testenv.Fetched(t, name), testenv.Fetched(t, "kubectl")
			helm.run(t, "install", "guarded", chart, "--wait", "--timeout=300s")
			space.wantFailure(t, "", "annotate --overwrite deployment guarded shepherd.io/auto-rollback=yes", `supported values: "true", "false"`)
			good := strings.TrimSpace(space.run(t, "get", "pods", "-o", "name"))

			upgrade := step{args: "upgrade guarded " + chart + " --wait --timeout=7s --set deadline=1,image=127.0.0.1:5001/absent:1", want: []string{failure}, refused: true}
			helm.steps(t, []step{upgrade})
			c.awaitOutput(t, space, "events --for deployment/guarded", "rolled back to revision 1")
			c.awaitOutput(t, space, "get deployment guarded -o jsonpath={.status.availableReplicas}/{.status.replicas}", "1/1")
			helm.steps(t, []step{upgrade, {args: "status guarded", want: []string{"STATUS: failed"}}})
			kubectl.steps(t, []step{
				{args: "rollout status deployment/guarded", want: []string{"exceeded its progress deadline"}, refused: true},
				{args: "wait --for=condition=Progressing deployment/guarded --timeout=1s", want: []string{"timed out"}, refused: true},
			})

			space.steps(t, []step{
				{args: "run console --from deployment/guarded -- /missing", want: []string{"was rolled back", "the image " + webRef}, refused: true},
			})

			if name == "helm3" { // the event's advice
				kubectl.run(t, "rollout", "undo", "deployment/guarded", "--to-revision=1")
			} else {
				helm.run(t, "rollback", "guarded", "1", "--wait", "--timeout=300s")
			}
			kubectl.steps(t, []step{
				{args: "rollout status deployment/guarded --timeout=300s", want: []string{"successfully rolled out"}},
				{args: "get " + good, want: []string{"Running"}},
			})
		})
	}
}

// TestRollbackOfAPodThatIsReadyBetweenCrashes has no readiness probe. Its restarts must not renew the deadline.
func TestRollbackOfAPodThatIsReadyBetweenCrashes(t *testing.T) {
	c := sharedCluster(t)
	p := emptySpace(t, c, "rollback-crashes")
	release := func(deadline int, args string) {
		text := fmt.Sprintf(reporter, deadline, toolsRef, args)
		p.apply(t, strings.Replace(text, "minReadySeconds: 3", "minReadySeconds: 8", 1))
	}
	release(600, "sleep")
	p.run(t, "rollout", "status", "deployment/reporter", "--timeout=300s")
	release(600, "nap, 1s")
	const pods = "get pods -o jsonpath={..restartCount}"
	const progress = `jsonpath={.status.conditions[?(@.type=="Progressing")].lastUpdateTime}`
	awaitOutput(t, p, pods, "[1-9]")
	first := p.run(t, "get", "deployment/reporter", "-o", progress)
	awaitOutput(t, p, pods, "[3-9]")
	if later := p.run(t, "get", "deployment/reporter", "-o", progress); later != first {
		t.Errorf("the restarts have moved the last progress from %s to %s", first, later)
	}
	release(9, "nap, 1s")
	awaitOutput(t, p, "events --for deployment/reporter", "rolled back to revision 1")
}
