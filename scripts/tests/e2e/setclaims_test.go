package e2e

import (
	"strings"
	"testing"
)

const claimSet = `apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  replicas: 2
  selector: {matchLabels: {app: db}}
  persistentVolumeClaimRetentionPolicy: {whenScaled: Delete}
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
  template:
    metadata: {labels: {app: db}}
    spec:
      terminationGracePeriodSeconds: 1
      containers: [{name: tools, image: ` + toolsRef + `, args: [cat], stdin: true, volumeMounts: [{name: data, mountPath: /data}]}]
`

// TestStatefulClaims: each pod of a StatefulSet finds its own data again, and the data go
// when the retention policy says so.
func TestStatefulClaims(t *testing.T) {
	c := sharedCluster(t)
	p := c.sheepctl(t)
	p.run(t, "create", "namespace", "setclaims")
	p.namespace = "setclaims"
	p.afterwards(t, "delete", "namespace", "setclaims", "--timeout=300s")
	p.apply(t, claimSet)
	p.run(t, "rollout", "status", "statefulset/db", "--timeout=300s")
	for _, pod := range []string{"db-0", "db-1"} {
		p.run(t, "exec", pod, "--", "/tools", "write", "/data/file", "of "+pod)
	}
	p.run(t, "delete", "pod", "db-0", "db-1", "--timeout=300s")
	p.run(t, "rollout", "status", "statefulset/db", "--timeout=300s")
	for _, pod := range []string{"db-0", "db-1"} {
		if got := p.run(t, "exec", pod, "--", "/tools", "show", "/data/file"); got != "of "+pod {
			t.Errorf("the new %s reads %q", pod, got)
		}
	}
	p.run(t, "scale", "statefulset/db", "--replicas=1")
	p.run(t, "wait", "--for=delete", "pvc/data-db-1", "--timeout=300s")
	p.run(t, "delete", "statefulset", "db", "--cascade=foreground", "--timeout=300s")
	if got := p.run(t, "get", "pvc", "-o", "name"); strings.TrimSpace(got) != "persistentvolumeclaim/data-db-0" {
		t.Errorf("claims that are left: %q", got)
	}
}
