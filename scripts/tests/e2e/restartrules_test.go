package e2e

import (
	"strings"
	"testing"
)

const restartRulesManifest = `
apiVersion: v1
kind: Pod
metadata: {name: configured}
spec:
  restartPolicy: Never
  terminationGracePeriodSeconds: 1
  volumes: [{name: config, emptyDir: {medium: Memory}}]
  initContainers:
  - name: write
    image: TOOLS
    args: [write, /config/app.env, "# written at the start\nCOLOR='dark red'\n"]
    volumeMounts: [{name: config, mountPath: /config}]
  containers:
  - name: app
    image: TOOLS
    args: [sleep]
    restartPolicy: Always
    volumeMounts: [{name: config, mountPath: /config}]
    env:
    - {name: COLOR, valueFrom: {fileKeyRef: {volumeName: config, path: app.env, key: COLOR}}}
    - {name: SIZE, valueFrom: {fileKeyRef: {volumeName: config, path: app.env, key: SIZE, optional: true}}}
  - name: late
    image: TOOLS
    args: [look, "say $(SIZE)"]
    env: [{name: SIZE, valueFrom: {fileKeyRef: {volumeName: config, path: app.env, key: SIZE}}}]
---
apiVersion: batch/v1
kind: Job
metadata: {name: retried}
spec:
  backoffLimit: 0
  template:
    spec:
      restartPolicy: Never
      volumes: [{name: scratch, emptyDir: {}}]
      containers:
      - name: work
        image: TOOLS
        args: [once, /scratch/tried]
        volumeMounts: [{name: scratch, mountPath: /scratch}]
        restartPolicy: Never
        restartPolicyRules: [{action: Restart, exitCodes: {operator: In, values: [1]}}]
---
apiVersion: v1
kind: Pod
metadata: {name: gives-up}
spec:
  initContainers: [{name: migrate, image: TOOLS, args: [exit, "3"], restartPolicy: Never}]
  containers: [{name: app, image: TOOLS, args: [sleep]}]
`

func TestRestartRulesAndEnvFiles(t *testing.T) {
	p := sharedCluster(t).sheepctl(t)
	p.run(t, "create", "namespace", "restart-rules")
	p.namespace = "restart-rules"
	p.afterwards(t, "delete", "namespace", "restart-rules", "--timeout=300s")
	p.apply(t, strings.ReplaceAll(restartRulesManifest, "TOOLS", `"`+toolsRef+`"`))
	wait := func(t *testing.T, object, condition string) {
		t.Helper()
		p.run(t, "wait", object, "--for=jsonpath="+condition, "--timeout=300s")
	}
	want := func(t *testing.T, text string, args ...string) {
		t.Helper()
		if got := p.run(t, args...); !strings.Contains(got, text) {
			t.Errorf("%q prints %q, want %q", args, got, text)
		}
	}
	t.Run("a rule restarts a Job's container in its pod", func(t *testing.T) {
		wait(t, "job/retried", "{.status.succeeded}=1")
		want(t, "<1>", "get", "pods", "-l", "job-name=retried", "-o", "jsonpath=<{..restartCount}>")
	})
	t.Run("an init container fails a pod that always restarts", func(t *testing.T) {
		wait(t, "pod/gives-up", "{.status.phase}=Failed")
	})
	t.Run("each container reads the file at its start", func(t *testing.T) {
		const late = "{.status.containerStatuses[1].state"
		wait(t, "pod/configured", "{.status.containerStatuses[0].ready}=true")
		wait(t, "pod/configured", late+".waiting.reason}=CreateContainerConfigError")
		want(t, "key SIZE of file app.env in volume config: the key is missing, or its value is empty",
			"get", "pod/configured", "-o", "jsonpath="+late+"}")
		p.run(t, "exec", "configured", "-c", "app", "--", "/tools", "write", "/config/app.env", "SIZE='large'")
		wait(t, "pod/configured", late+".terminated.reason}=Completed")
		want(t, "large\n", "logs", "configured", "-c", "late")
		want(t, "dark red\n\n", "exec", "configured", "-c", "app", "--", "/tools", "look", "env COLOR", "env SIZE")
	})
}
