package e2e

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

const followingPod = `apiVersion: v1
kind: Pod
metadata: {name: follows, labels: {app: follows}}
spec:
  terminationGracePeriodSeconds: 900
  volumes:
  - {name: secret, secret: {secretName: follows}}
  - {name: config, configMap: {name: follows}}
  containers:
  - name: tools
    image: ` + toolsRef + `
    args: [sleep]
    securityContext: {capabilities: {drop: [ALL]}}
    volumeMounts: [{name: secret, mountPath: /secret}, {name: config, mountPath: /config}]
    readinessProbe: {exec: {command: [/tools, write, /dev/shm/ready, x]}, periodSeconds: 1, timeoutSeconds: 60, failureThreshold: 1}
    lifecycle: {preStop: {sleep: {seconds: 900}}}
---
apiVersion: v1
kind: Service
metadata: {name: follows}
spec: {selector: {app: follows}, ports: [{port: 80}]}
`

// A pod's logs, volumes and readiness behave as under a kubelet.
func TestPodUnderItsAgent(t *testing.T) {
	c := sharedCluster(t)
	p := c.sheepctl(t)
	apply := func(manifest string) {
		t.Helper()
		if out, code := p.try(t, manifest, "apply", "-f", "-"); code != 0 {
			t.Fatal(out)
		}
	}
	setObjects := func(value string) {
		apply("apiVersion: v1\nkind: Secret\nmetadata: {name: follows}\nstringData: {a: " + value + "}\n---\n" +
			"apiVersion: v1\nkind: ConfigMap\nmetadata: {name: follows}\ndata: {a: " + value + "}\n")
	}
	prints := func(want string, args ...string) {
		t.Helper()
		c.await(t, 10*time.Second, want, func(context.Context) error {
			if out, _ := p.try(t, "", args...); out != want {
				return fmt.Errorf("it printed %q", out)
			}
			return nil
		})
	}
	p.afterwards(t, "delete", "pod,service,secret,configmap", "follows", "--ignore-not-found", "--grace-period=1", "--timeout=300s")
	setObjects("first")
	apply(followingPod)
	p.run(t, "wait", "--for=condition=Ready", "pod/follows", "--timeout=300s")
	if links, err := filepath.Glob(filepath.Join(c.dir, "*/pod-logs/containers/follows_default_tools-*.log")); len(links) != 1 {
		t.Errorf("links to its log: %q, %v", links, err)
	}

	for _, value := range []string{"second", "third"} { // the periodic refresh would take too long
		setObjects(value)
		prints(strings.Repeat("644 "+value+"\n", 2), "exec", "follows", "--", "/tools", "look", "file /secret/a", "file /config/a")
	}

	endpoint := []string{"get", "endpointslices", "-l", "kubernetes.io/service-name=follows", "-o", "jsonpath={.items[*].endpoints[*].conditions}"}
	p.run(t, "delete", "pod", "follows", "--wait=false")
	prints(`{"ready":false,"serving":true,"terminating":true}`, endpoint...)
	p.run(t, "exec", "follows", "--", "/tools", "look", "make 400 /dev/shm/ready")
	prints(`{"ready":false,"serving":false,"terminating":true}`, endpoint...)
	p.run(t, "wait", "--for=condition=Ready=false", "pod/follows", "--timeout=300s")
}
