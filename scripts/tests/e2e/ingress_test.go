package e2e

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

var (
	ingressProgram = flag.String("ingress.program", "", "a static program that does what testdata/ingress does, instead of that one")
	ingressKills   = flag.Int("ingress.kills", 3, "how often the leader is killed under an ingress controller")
)

// ingressChart is what the chart of an ingress controller installs: rights for no more than it does.
const ingressChart = `apiVersion: v1
kind: ServiceAccount
metadata: {name: ingress}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: e2e-ingress}
rules:
- {apiGroups: [""], resources: [secrets, services], verbs: [list, watch]}
- {apiGroups: ["", events.k8s.io], resources: [events], verbs: [create, patch]}
- {apiGroups: [discovery.k8s.io], resources: [endpointslices], verbs: [list, watch]}
- {apiGroups: [networking.k8s.io], resources: [ingresses], verbs: [list, watch]}
- {apiGroups: [networking.k8s.io], resources: [ingresses/status], verbs: [update]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: e2e-ingress}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: e2e-ingress}
subjects: [{kind: ServiceAccount, name: ingress, namespace: ingress}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: ingress}
rules:
- {apiGroups: [coordination.k8s.io], resources: [leases], verbs: [create]}
- {apiGroups: [coordination.k8s.io], resources: [leases], resourceNames: [ingress-leader], verbs: [get, update]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: ingress}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: ingress}
subjects: [{kind: ServiceAccount, name: ingress}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: ingress}
spec:
  replicas: 2
  selector: {matchLabels: {app: ingress}}
  template:
    metadata: {labels: {app: ingress}}
    spec:
      serviceAccountName: ingress
      securityContext: {runAsNonRoot: true, runAsUser: 101}
      containers:
      - name: controller
        image: e2e/ingress:1
        securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
        env:
        - {name: POD_NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
`

// ingressOf is an Ingress and all that it names; of each version another part of them differs.
func ingressOf(name string, version int) string {
	return fmt.Sprintf(`apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: %[1]s}
spec:
  ingressClassName: small
  tls: [{secretName: %[1]s}]
  rules: [{http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: %[1]s, port: {number: 80}}}}]}}]
---
apiVersion: v1
kind: Service
metadata: {name: %[1]s}
spec: {ports: [{port: 80}]}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: %[1]s, labels: {kubernetes.io/service-name: %[1]s}}
addressType: IPv4
endpoints: [{addresses: [10.99.1.%[2]d]}]
ports: [{port: 80}]
---
apiVersion: v1
kind: Secret
metadata: {name: %[1]s}
stringData: {host: v%[2]d.example}
---
`, name, version)
}

// TestIngressController: a controller like those that people install, with no right more than
// its chart gives it, hears of each change and writes what it has to, whichever server dies.
//
//gate:release operations
func TestIngressController(t *testing.T) {
	c := sharedCluster(t)
	c.importProgram(t, ingressOrGiven(t), "e2e/ingress:1")
	p := emptySpace(t, c, "ingress")
	p.afterwards(t, "delete", "clusterrole,clusterrolebinding", "e2e-ingress")
	t.Cleanup(func() { c.restore(t) })
	t.Cleanup(func() {
		if t.Failed() {
			out, _ := p.try(t, "", "logs", "-l", "app=ingress", "--prefix", "--tail=30")
			t.Log(out)
		}
	})
	p.apply(t, ingressChart)
	p.run(t, "rollout", "status", "deployment/ingress", "--timeout=300s")
	var manifests []string
	published := func(version int) {
		t.Helper()
		manifests = append(manifests, "")
		for i := range manifests {
			manifests[i] = ingressOf(fmt.Sprintf("site%d", i), version)
		}
		p.apply(t, strings.Join(manifests, ""))
		c.await(t, time.Minute, fmt.Sprintf("version %d in each status", version), func(ctx context.Context) error {
			return c.ingressesShow(ctx, len(manifests), fmt.Sprintf("10.99.1.%d v%[1]d.example", version))
		})
	}
	published(1)
	first := c.ingressLeader(t)
	for i := range *ingressKills {
		if err := c.leader(t).Daemon.Kill(); err != nil {
			t.Fatal(err)
		}
		published(2 + i%200)
		c.restore(t)
	}
	if now := c.ingressLeader(t); now != first {
		t.Errorf("servers died, and so %s leads, not %s any more", now, first)
	}
	for name, s := range c.ingressPods(t) {
		if s != 0 {
			t.Errorf("servers died, and so %s was started %d times again", name, s)
		}
	}
	p.run(t, "delete", "pod", first)
	published(250)
	if now := c.ingressLeader(t); now == first {
		t.Errorf("%s leads, which is gone", now)
	}
	c.await(t, 20*time.Second, "the controller's events", func(ctx context.Context) error {
		events, err := c.client.CoreV1().Events("ingress").List(ctx, metav1.ListOptions{FieldSelector: "reason=Sync,involvedObject.kind=Ingress,type=" + corev1.EventTypeNormal})
		if err == nil && len(events.Items) == 0 {
			err = errors.New("there is none")
		}
		return err
	})
}

// ingressOrGiven is the path of the program to test.
func ingressOrGiven(t *testing.T) string {
	t.Helper()
	if *ingressProgram != "" {
		return *ingressProgram
	}
	path := filepath.Join(t.TempDir(), "ingress")
	build := exec.Command("go", "build", "-o", path, "./testdata/ingress")
	build.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	return path
}

// ingressesShow wants so many Ingresses, each with that address and host in its status.
func (c *testCluster) ingressesShow(ctx context.Context, count int, want string) error {
	list, err := c.client.NetworkingV1().Ingresses("ingress").List(ctx, metav1.ListOptions{})
	if err != nil {
		return err
	}
	if len(list.Items) != count {
		return fmt.Errorf("%d Ingresses, want %d", len(list.Items), count)
	}
	for _, o := range list.Items {
		if in := o.Status.LoadBalancer.Ingress; len(in) != 1 || in[0].IP+" "+in[0].Hostname != want {
			return fmt.Errorf("%s has %+v", o.Name, in)
		}
	}
	return nil
}

// ingressLeader is the name of the pod that holds the controllers' Lease.
func (c *testCluster) ingressLeader(t *testing.T) string {
	t.Helper()
	lease, err := c.client.CoordinationV1().Leases("ingress").Get(t.Context(), "ingress-leader", metav1.GetOptions{})
	if err != nil {
		t.Fatal(err)
	}
	if lease.Spec.HolderIdentity == nil || *lease.Spec.HolderIdentity == "" {
		t.Fatal("nobody holds the Lease")
	}
	name, _, _ := strings.Cut(*lease.Spec.HolderIdentity, "_") // some add an ID
	return name
}

// ingressPods says how often each of the controllers was started again.
func (c *testCluster) ingressPods(t *testing.T) map[string]int32 {
	t.Helper()
	pods, err := c.client.CoreV1().Pods("ingress").List(t.Context(), metav1.ListOptions{LabelSelector: "app=ingress"})
	if err != nil {
		t.Fatal(err)
	}
	restarts := map[string]int32{}
	for _, pod := range pods.Items {
		for _, s := range pod.Status.ContainerStatuses {
			restarts[pod.Name] += s.RestartCount
		}
	}
	if len(restarts) != 2 {
		t.Fatalf("the controllers are %v", restarts)
	}
	return restarts
}
