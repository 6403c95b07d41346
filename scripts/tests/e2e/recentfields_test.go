package e2e

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

const recentFieldsManifest = `
apiVersion: v1
kind: Secret
metadata: {name: key}
stringData: {key: text}
---
apiVersion: v1
kind: Pod
metadata: {name: files}
spec:
  restartPolicy: Never
  podNetwork: Default
  nodeSelector: {kubernetes.io/hostname: w1}
  securityContext: {runAsUser: 1000}
  volumes:
  - {name: key, secret: {secretName: key, defaultUser: 1000, defaultMode: 0400}}
  - {name: closed, emptyDir: {mode: 0700}}
  containers:
  - name: app
    image: TOOLS
    args: [look, file /key/key, put /closed/file, flags /closed, env ZONE]
    env: [{name: ZONE, valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}}]
    volumeMounts: [{name: key, mountPath: /key}, {name: closed, mountPath: /closed, bindMountOptions: [noexec, nosuid, nodev]}]
  - name: privileged
    image: TOOLS
    args: [look, file /proc/self/cgroup]
    hostCgroupNamespace: false
    securityContext: {privileged: true}
---
apiVersion: v1
kind: Pod
metadata: {name: again}
spec:
  restartPolicy: Never
  terminationGracePeriodSeconds: 1
  volumes: [{name: scratch, emptyDir: {}}]
  initContainers: [{name: setup, image: TOOLS, args: [exit, "0"]}]
  containers:
  - {name: other, image: TOOLS, args: [sleep]}
  - name: work
    image: TOOLS
    args: [once, /scratch/tried]
    volumeMounts: [{name: scratch, mountPath: /scratch}]
    restartPolicy: Never
    restartPolicyRules: [{action: RestartAllContainers, exitCodes: {operator: In, values: [1]}}]
---
apiVersion: v1
kind: Service
metadata: {name: near}
spec: {selector: {app: near}, ports: [{port: 80, targetPort: 8080}], trafficDistribution: PreferSameZone}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: near}
spec:
  selector: {matchLabels: {app: near}}
  template:
    metadata: {labels: {app: near}}
    spec: {terminationGracePeriodSeconds: 1, containers: [{name: web, image: WEB}]}
`

func TestFieldsOfRecentKubernetes(t *testing.T) {
	c := ownCluster(t, 2)
	p := c.sheepctl(t)
	p.run(t, "label", "node", "w1", "topology.kubernetes.io/zone=east")
	p.run(t, "label", "node", "w2", "topology.kubernetes.io/zone=west")
	p.run(t, "create", "namespace", "recent")
	p.namespace = "recent"
	p.apply(t, strings.NewReplacer("TOOLS", `"`+toolsRef+`"`, "WEB", `"`+webRef+`"`).Replace(recentFieldsManifest))
	wait := func(t *testing.T, object, condition string) {
		t.Helper()
		p.run(t, "wait", object, "--for=jsonpath="+condition, "--timeout=300s")
	}
	t.Run("owners, modes, mount options and the zone", func(t *testing.T) {
		wait(t, "pod/files", "{.status.phase}=Succeeded")
		got := p.run(t, "logs", "files", "-c", "app")
		for _, want := range []string{"400 text", "permission denied", "noexec=true nosuid=true nodev=true", "east"} {
			if !strings.Contains(got, want) {
				t.Errorf("the pod does not see %q:\n%s", want, got)
			}
		}
	})
	t.Run("a privileged container has its own cgroup namespace", func(t *testing.T) {
		wait(t, "pod/files", "{.status.phase}=Succeeded")
		if got := p.run(t, "logs", "files", "-c", "privileged"); !strings.Contains(got, ":/\n") || strings.Contains(got, "privileged") {
			t.Errorf("its cgroups are:\n%s", got)
		}
	})
	t.Run("a rule restarts all containers", func(t *testing.T) {
		wait(t, "pod/again", "{.status.containerStatuses[1].state.terminated.reason}=Completed")
		if got := p.run(t, "get", "pod/again", "-o", "jsonpath=<{..restartCount}>"); !strings.Contains(got, "<1 1 1>") {
			t.Errorf("the restart counts are %s", got)
		}
	})
	t.Run("connections stay in their zone", func(t *testing.T) {
		wait(t, "daemonset/near", "{.status.numberReady}=2")
		pods, err := c.client.CoreV1().Pods("recent").List(t.Context(), metav1.ListOptions{LabelSelector: "app=near"})
		noError(t, err)
		service, err := c.client.CoreV1().Services("recent").Get(t.Context(), "near", metav1.GetOptions{})
		noError(t, err)
		for _, pod := range pods.Items {
			noError(t, c.until(2*time.Minute, "20 responses in a row from the zone's own pod", func(ctx context.Context) error {
				for range 20 {
					body, err := c.client.CoreV1().Pods("recent").ProxyGet("http", pod.Name, "8080", "/call/"+service.Spec.ClusterIP, nil).DoRaw(ctx)
					if err != nil {
						return err
					}
					if !strings.Contains(string(body), pod.Name) {
						return fmt.Errorf("pod %s has reached %s", pod.Name, body)
					}
				}
				return nil
			}))
		}
	})
	t.Run("a user with 600 groups is impersonated", func(t *testing.T) {
		args := []string{"create", "configmap", "impersonated", "--as=ann", "--as-group=system:masters"}
		for i := range 600 {
			args = append(args, fmt.Sprintf("--as-group=oidc:engineering-team-%d", i))
		}
		p.run(t, args...)
	})
}
