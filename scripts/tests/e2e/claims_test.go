package e2e

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

const dataClaim = `apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
---
`

// claimPod uses the claim as a user that is not root.
func claimPod(name string) string {
	return fmt.Sprintf(`apiVersion: v1
kind: Pod
metadata: {name: %s}
spec:
  terminationGracePeriodSeconds: 1
  securityContext: {runAsUser: 1000, fsGroup: 2000}
  containers:
  - {name: tools, image: %s, args: [cat], stdin: true, volumeMounts: [{name: data, mountPath: /data, subPath: kept}]}
  volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]
`, name, toolsRef)
}

// TestClaim: what a pod writes into its claim is there for the next pod, also when the agent was
// killed in between, and goes with the volume.
func TestClaim(t *testing.T) {
	c := sharedCluster(t)
	p := space(t, c, "claims", dataClaim+claimPod("first"))
	p.run(t, "exec", "first", "--", "/tools", "write", "/data/file", "kept")
	node := c.pod(t, "claims", "first").Spec.NodeName
	claim, err := c.client.CoreV1().PersistentVolumeClaims("claims").Get(t.Context(), "data", metav1.GetOptions{})
	if err != nil {
		t.Fatal(err)
	}
	volume := claim.Spec.VolumeName
	p.run(t, "delete", "pod", "first", "--timeout=300s")

	t.Cleanup(func() { c.restore(t) })
	w := c.workers[0]
	if w.Name != node {
		w = c.workers[1]
	}
	if err := w.Daemon.Kill(); err != nil {
		t.Fatal(err)
	}
	p.apply(t, claimPod("second"))
	if err := w.Daemon.Start(); err != nil {
		t.Fatal(err)
	}
	p.run(t, "wait", "--for=condition=Ready", "pod/second", "--timeout=300s")
	if got := c.pod(t, "claims", "second").Spec.NodeName; got != node {
		t.Errorf("the second pod is on %s, the first one was on %s", got, node)
	}
	if got := p.run(t, "exec", "second", "--", "/tools", "show", "/data/file"); got != "kept" {
		t.Errorf("the second pod reads %q", got)
	}
	if out := p.run(t, "get", "pvc/data", "pv/"+volume); strings.Count(out, "Bound") != 2 {
		t.Errorf("kubectl shows\n%s", out)
	}

	data := filepath.Join(w.Data(), "local-volumes", volume)
	p.run(t, "delete", "pvc", "data", "--wait=false")
	if _, err := os.Stat(filepath.Join(data, "kept", "file")); err != nil {
		t.Errorf("while a pod uses the claim: %v", err)
	}
	p.run(t, "delete", "pod", "second", "--timeout=300s")
	awaitOutput(t, p, "get pv "+volume, "Released")
	p.run(t, "delete", "pv", volume, "--wait=false")
	c.await(t, 30*time.Second, "the volume and its data are gone", func(ctx context.Context) error {
		if _, err := c.client.CoreV1().PersistentVolumes().Get(ctx, volume, metav1.GetOptions{}); !apierrors.IsNotFound(err) {
			return fmt.Errorf("volume %s: %v", volume, err)
		}
		if _, err := os.Stat(data); !errors.Is(err, os.ErrNotExist) {
			return fmt.Errorf("%s: %v", data, err)
		}
		return nil
	})
}
