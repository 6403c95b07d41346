package e2e

import (
	"context"
	"encoding/base64"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/util/cert"
)

const webhookWorkload = `apiVersion: apps/v1
kind: Deployment
metadata: {name: hook}
spec:
  selector: {matchLabels: {app: hook}}
  template:
    metadata: {labels: {app: hook}}
    spec:
      containers:
      - name: hook
        image: e2e/webhook:1
        env: [{name: CERT, value: %q}, {name: KEY, value: %q}]
        readinessProbe: {tcpSocket: {port: 8443}, periodSeconds: 1}
---
apiVersion: v1
kind: Service
metadata: {name: hook}
spec: {selector: {app: hook}, ports: [{port: 443, targetPort: 8443}]}
`

const webhookOnEverything = `apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: all}
webhooks:
- name: all.example.com
  sideEffects: None
  admissionReviewVersions: [v1]
  failurePolicy: Fail
  clientConfig: {service: {namespace: default, name: hook}, caBundle: %s}
  rules: [{operations: ["*"], apiGroups: ["*"], apiVersions: ["*"], resources: ["*/*"]}]
`

// TestWebhookSurvivesItsOnlyWorker reboots the worker of a webhook that must allow every write, and
// then deletes the webhook's pod.
//
//gate:release operations
func TestWebhookSurvivesItsOnlyWorker(t *testing.T) {
	c := newCluster(t, 1, usualConfig)
	build := exec.Command("go", "build", "-o", binDir+"/", "./testdata/webhook")
	build.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	c.importProgram(t, filepath.Join(binDir, "webhook"), "e2e/webhook:1")
	chain, key, err := cert.GenerateSelfSignedCertKey("hook.default.svc", nil, nil)
	noError(t, err)
	p := c.sheepctl(t)
	p.apply(t, fmt.Sprintf(webhookWorkload, chain, key)+"---\n"+manifest("web", 2))
	p.run(t, "wait", "--for=condition=Available", "deployment/hook", "deployment/web", "--timeout=300s")
	p.apply(t, fmt.Sprintf(webhookOnEverything, base64.StdEncoding.EncodeToString(chain)))
	refused := func(name, text string) func(context.Context) error {
		return func(ctx context.Context) error {
			_, err := c.client.CoreV1().ConfigMaps("default").Create(ctx, &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: name}}, metav1.CreateOptions{})
			if err == nil || !strings.Contains(err.Error(), text) {
				return fmt.Errorf("create ConfigMap %s: got %v, want %q", name, err, text)
			}
			return nil
		}
	}
	decides := refused("forbidden", "denied the request")
	c.await(t, 10*time.Second, "the webhook", decides)

	w := c.workers[0]
	noError(t, w.PowerOff())
	noError(t, refused("other", "failed calling webhook")(t.Context()))
	noError(t, powerOn(w))
	booted := time.Now()
	c.await(t, 30*time.Second, "restarted pods", func(ctx context.Context) error {
		pods, err := c.client.CoreV1().Pods("default").List(ctx, metav1.ListOptions{})
		if err != nil || len(pods.Items) != 3 {
			return fmt.Errorf("want 3 pods: %v, %v", pods, err)
		}
		for _, pod := range pods.Items {
			if s := pod.Status.ContainerStatuses[0]; !s.Ready || s.RestartCount != 1 {
				return fmt.Errorf("pod %s: %+v", pod.Name, s)
			}
		}
		return decides(ctx)
	})
	t.Logf("pods and the webhook are back %v after the boot", time.Since(booted))

	p.run(t, "delete", "pod", "-l", "app=hook", "--timeout=300s")
	c.await(t, 30*time.Second, "the webhook's replacement", decides)
}
