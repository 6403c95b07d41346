package e2e

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// job is a Job of the tools; more goes into its spec, args to the program.
func job(name, more, restart, args string) string {
	return fmt.Sprintf(`apiVersion: batch/v1
kind: Job
metadata: {name: %s}
spec: {%s, template: {spec: {
  restartPolicy: %s, terminationGracePeriodSeconds: 1, volumes: [{name: scratch, emptyDir: {}}],
  containers: [{name: tools, image: "%s", args: [%s], volumeMounts: [{name: scratch, mountPath: /scratch}]}]}}}
---
`, name, more, restart, toolsRef, args)
}

// TestConformanceOfJobs runs Jobs in real pods, side by side.
func TestConformanceOfJobs(t *testing.T) {
	c := sharedCluster(t)
	p := c.sheepctl(t)
	p.run(t, "create", "namespace", "jobs")
	p.namespace = "jobs"
	p.afterwards(t, "delete", "namespace", "jobs", "--timeout=300s")
	p.apply(t, job("indexed", "completionMode: Indexed, completions: 3, parallelism: 3", "Never", "index")+
		job("restarted", "completions: 2, parallelism: 2", "OnFailure", "once, /scratch/tried")+
		job("early", "podFailurePolicy: {rules: [{action: FailJob, onExitCodes: {operator: In, values: [3]}}]}", "Never", `exit, "3"`)+
		job("long", "completions: 2, parallelism: 2", "Never", "sleep"))
	wait := func(t *testing.T, condition, name string) {
		t.Helper()
		p.run(t, "wait", "--for=condition="+condition, "job/"+name, "--timeout=300s")
	}
	t.Run("job-indexed", func(t *testing.T) {
		wait(t, "Complete", "indexed")
		pods, err := c.client.CoreV1().Pods("jobs").List(t.Context(), metav1.ListOptions{LabelSelector: "job-name=indexed"})
		if err != nil || len(pods.Items) != 3 {
			t.Fatalf("%d pods, %v", len(pods.Items), err)
		}
		for _, pod := range pods.Items {
			index := pod.Annotations["batch.kubernetes.io/job-completion-index"]
			if got := p.run(t, "logs", pod.Name); got != fmt.Sprintf("index %s on indexed-%s\n", index, index) {
				t.Errorf("the pod of index %s says %q", index, got)
			}
		}
	})
	t.Run("job-local-restart-then-complete", func(t *testing.T) {
		wait(t, "Complete", "restarted")
		if got := p.run(t, "get", "job", "restarted", "-o", "jsonpath={.status.succeeded}/{.status.failed}"); got != "2/" {
			t.Errorf("succeeded and failed: %s", got)
		}
	})
	t.Run("job-fail-early-on-exit-code", func(t *testing.T) {
		wait(t, "Failed", "early")
		if got := p.run(t, "get", "jobs"); !strings.Contains(got, "Failed") || !strings.Contains(p.run(t, "describe", "job", "early"), "PodFailurePolicy") {
			t.Error(got)
		}
	})
	t.Run("job-delete-removes-pods", func(t *testing.T) {
		p.run(t, "wait", "--for=jsonpath={.status.ready}=2", "job/long", "--timeout=300s")
		p.run(t, "delete", "job", "long")
		c.await(t, 30*time.Second, "the pods are gone", func(ctx context.Context) error {
			pods, err := c.client.CoreV1().Pods("jobs").List(ctx, metav1.ListOptions{LabelSelector: "job-name=long"})
			if err == nil && len(pods.Items) > 0 {
				err = fmt.Errorf("%d are left", len(pods.Items))
			}
			return err
		})
	})
	t.Run("made by commands", func(t *testing.T) {
		p.run(t, "create", "job", "quick", "--image="+toolsRef, "--", "/tools", "exit", "0")
		p.run(t, "create", "cronjob", "nightly", "--image="+toolsRef, "--schedule=0 3 * * *", "--", "/tools", "exit", "0")
		p.run(t, "create", "job", "by-hand", "--from=cronjob/nightly")
		wait(t, "Complete", "quick")
		wait(t, "Complete", "by-hand")
		if got := p.run(t, "get", "cronjobs,jobs"); !strings.Contains(got, "0 3 * * *") || !strings.Contains(got, "1/1") {
			t.Error(got)
		}
	})
}
