package e2e

import (
	"context"
	"crypto/tls"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"k8s.io/client-go/util/cert"
)

// extensionPods runs a program twice behind https://NAME.NAME.svc.
const extensionPods = `apiVersion: v1
kind: Namespace
metadata: {name: $NAME}
---
apiVersion: v1
kind: Secret
metadata: {name: tls, namespace: $NAME}
data: {tls.crt: $CERT, tls.key: $KEY}
---
apiVersion: v1
kind: Service
metadata: {name: $NAME, namespace: $NAME}
spec: {selector: {app: $NAME}, ports: [{port: 443, targetPort: 9443}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: $NAME, namespace: $NAME}
spec:
  replicas: 2
  selector: {matchLabels: {app: $NAME}}
  template:
    metadata: {labels: {app: $NAME}}
    spec:
      terminationGracePeriodSeconds: 2
      volumes: [{name: tls, secret: {secretName: tls}}]
      containers:
      - name: main
        image: e2e/$NAME:1
        env: [{name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}]
        volumeMounts: [{name: tls, mountPath: /tls}]
        readinessProbe: {tcpSocket: {port: 9443}, periodSeconds: 1, timeoutSeconds: 10}
`

// installExtension builds the program in dir, applies its install.yaml, and runs it in a namespace
// of its name.
func (c *testCluster) installExtension(t *testing.T, dir string) *clientProgram {
	t.Helper()
	name := filepath.Base(dir)
	program := filepath.Join(t.TempDir(), name)
	build := exec.Command("go", "build", "-trimpath", "-ldflags=-s -w", "-o", program, ".")
	build.Dir, build.Env = dir, append(os.Environ(), "CGO_ENABLED=0")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	c.importProgram(t, program, "e2e/"+name+":1")
	manifest, err := os.ReadFile(filepath.Join(dir, "install.yaml"))
	if err != nil {
		t.Fatal(err)
	}
	certPEM, keyPEM, err := cert.GenerateSelfSignedCertKey(name+"."+name+".svc", nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	fill := strings.NewReplacer("$NAME", name, "$CERT", base64.StdEncoding.EncodeToString(certPEM), "$KEY", base64.StdEncoding.EncodeToString(keyPEM))
	p := c.sheepctl(t)
	p.namespace = ""
	p.apply(t, fill.Replace(string(manifest)+"---\n"+extensionPods))
	p.namespace = name
	t.Cleanup(func() {
		if t.Failed() {
			out, _ := p.try(t, "", "logs", "-l", "app="+name, "--prefix", "--tail=10")
			t.Log(out)
		}
	})
	p.run(t, "rollout", "status", "deployment/"+name, "--timeout=150s")
	return p
}

// awaitOutput repeats a command until it succeeds and prints want.
func (c *testCluster) awaitOutput(t *testing.T, p *clientProgram, args, want string) {
	t.Helper()
	c.await(t, 20*time.Second, args+": "+want, func(context.Context) error {
		if out, code := p.try(t, "", strings.Fields(args)...); code != 0 || !strings.Contains(out, want) {
			return errors.New(out)
		}
		return nil
	})
}

const queueAutoscaler = `apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {name: web}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web}
  maxReplicas: 5
  metrics: [{type: External, external: {metric: {name: queue}, target: {type: AverageValue, averageValue: 10}}}]
`

// TestAPIService follows a metrics adapter through a leader kill, its own death and its return.
//
//gate:release operations
func TestAPIService(t *testing.T) {
	const apiService, whoami = "apiservice/v1beta1.external.metrics.k8s.io", "get --raw /apis/external.metrics.k8s.io/v1beta1/whoami"
	c := newCluster(t, 1, usualConfig+"autoscaler-period: 500ms\n")
	p := c.installExtension(t, "testdata/extension")
	p.run(t, "wait", "--for=condition=Available", apiService, "--timeout=100s")
	account := *p
	account.kubeconfig = tokenConfig(t, p.kubeconfig, strings.TrimSpace(p.run(t, "create", "token", "default")))
	account.steps(t, []step{{args: whoami, want: []string{"Forbidden"}, refused: true}})
	p.run(t, "create", "clusterrolebinding", "extension", "--clusterrole=cluster-admin", "--serviceaccount=extension:default")
	for _, s := range c.servers {
		account.steps(t, []step{{args: whoami + " --server=https://" + s.IP + ":" + port,
			want: []string{"system:serviceaccount:extension:default ", "system:authenticated", "authentication.kubernetes.io/credential-id"}}})
	}
	c.awaitOutput(t, p, "api-resources", "ExternalMetricValueList")

	if err := c.leader(t).Daemon.Kill(); err != nil {
		t.Fatal(err)
	}
	p.run(t, "create", "deployment", "web", "--image="+webRef)
	p.apply(t, queueAutoscaler)
	p.run(t, "wait", "--for=jsonpath={.spec.replicas}=3", "deployment/web", "--timeout=100s")
	p.steps(t, []step{
		{args: "scale deployment/extension --replicas=0"},
		{args: "wait --for=jsonpath={.status.conditions[0].reason}=MissingEndpoints --timeout=100s " + apiService},
		{args: whoami, want: []string{"APIService v1beta1.external.metrics.k8s.io is unavailable"}, refused: true},
		{args: "wait --for=condition=ScalingActive=false hpa/web --timeout=100s"},
		{args: "delete deployment/web --cascade=foreground --timeout=100s"},
		{args: "create namespace brief"},
		{args: "delete namespace brief --timeout=100s"},
		{args: "scale deployment/extension --replicas=1"},
		{args: "wait --for=condition=Available --timeout=100s " + apiService},
		{args: whoami, want: []string{"system:masters"}},
	})
	t.Run("kubelet port", func(t *testing.T) { testKubeletPort(t, c, p) })
}

// testKubeletPort needs a pod with a readiness probe.
func testKubeletPort(t *testing.T, c *testCluster, p *clientProgram) {
	w := c.workers[0]
	scraper := &http.Transport{DialContext: c.desk.Dial, TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, DisableKeepAlives: true}
	scrape := func(token, path string, code int, want string) {
		t.Helper()
		c.await(t, 10*time.Second, path, func(ctx context.Context) error {
			resp, err := scraper.RoundTrip((&http.Request{URL: &url.URL{Scheme: "https", Host: w.IP + ":10250", Path: path}, Header: http.Header{
				"Authorization": {"Bearer " + token}, "Accept": {"application/vnd.google.protobuf;proto=io.prometheus.client.MetricFamily;encoding=delimited"},
			}}).WithContext(ctx))
			if err != nil {
				return err
			}
			defer resp.Body.Close()
			body, err := io.ReadAll(resp.Body)
			if resp.StatusCode != code || !strings.Contains(string(body), want) {
				return fmt.Errorf("%s, want %d with %q: %.300s", resp.Status, code, want, body)
			}
			return err
		})
	}
	if conn, err := c.desk.Dial(t.Context(), "tcp", w.IP+":10250"); err == nil {
		conn.Close()
		t.Fatal("the port is open by default")
	}
	if err := errors.Join(w.Daemon.Kill(), w.Daemon.Start("--kubelet-port=10250")); err != nil {
		t.Fatal(err)
	}
	p.run(t, "wait", "--for=jsonpath={.status.daemonEndpoints.kubeletEndpoint.Port}=10250", "node/"+w.Name, "--timeout=100s")
	p.run(t, "create", "serviceaccount", "prometheus")
	token := strings.TrimSpace(p.run(t, "create", "token", "prometheus"))
	scrape("", "/metrics", 401, "token")
	scrape("wrong", "/metrics", 401, "token")
	scrape(token, "/metrics", 403, "nodes/metrics")
	p.run(t, "create", "clusterrole", "prometheus", "--verb=get", "--resource=nodes/metrics")
	p.run(t, "create", "clusterrolebinding", "prometheus", "--clusterrole=prometheus", "--serviceaccount=extension:prometheus")
	for path, want := range map[string]string{
		"": "\nkubelet_running_pods ", "/cadvisor": "\ncontainer_memory_rss{", "/resource": "\nnode_cpu_usage_seconds_total ",
		"/probes": `probe_type="Readiness",result="successful"`, "/slis": "\nkubernetes_healthcheck{",
	} {
		scrape(token, "/metrics"+path, 200, want)
	}
	// The agent has restarted, so these count what it does with a new pod.
	p.run(t, "rollout", "restart", "deployment/extension")
	p.run(t, "rollout", "status", "deployment/extension", "--timeout=100s")
	for _, want := range []string{
		`kubelet_pod_worker_duration_seconds_count{operation_type="create"}`, `kubelet_runtime_operations_total{operation_type="start_container"}`,
		`kubelet_cgroup_manager_duration_seconds_count{operation_type="create"}`, `kubelet_evictions{eviction_signal="pid.available"} 0`,
		`volume_manager_total_volumes{plugin_name="kubernetes.io/projected",state="actual_state_of_world"}`, `rest_client_requests_total{code="200"`,
		`kubeproxy_sync_proxy_rules_duration_seconds_count{ip_family="IPv4"}`, `kubeproxy_network_programming_duration_seconds_count{ip_family="IPv4"}`,
		"coredns_dns_requests_total{", "kubernetes_build_info{", "kubelet_certificate_manager_server_ttl_seconds 3.15", "kubelet_certificate_manager_client_expiration_renew_errors 0",
	} {
		scrape(token, "/metrics", 200, "\n"+want)
	}
	for _, path := range []string{"/diagnosis", "/metrics/../usage", "/exec/extension/a/main", "/containerLogs/extension/a/main"} {
		scrape(token, path, 404, "serves only")
	}
}
