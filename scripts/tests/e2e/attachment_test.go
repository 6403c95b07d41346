package e2e

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"
)

// TestStuckAttachment follows the manual for a driver that has been uninstalled after a failed detach.
//
//gate:release data
func TestStuckAttachment(t *testing.T) {
	c := ownCluster(t, 2)
	user := c.sheepctl(t)
	shows := func(want string, args ...string) (out string) {
		t.Helper()
		if err := c.until(time.Minute, fmt.Sprintf("%v shows %q", args, want), func(context.Context) error {
			if out, _ = user.try(t, "", args...); !strings.Contains(out, want) {
				return errors.New(out)
			}
			return nil
		}); err != nil {
			t.Fatal(err)
		}
		t.Log(out)
		return strings.TrimSpace(out)
	}
	const pod = `---
apiVersion: v1
kind: Pod
metadata: {name: on-%s}
spec:
  nodeName: %[1]s
  containers: [{name: tools, image: %s, args: [sleep], volumeMounts: [{name: data, mountPath: /data}]}]
  volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]
`
	user.apply(t, `apiVersion: v1
kind: PersistentVolume
metadata: {name: disk}
spec: {accessModes: [ReadWriteOnce], capacity: {storage: 1Gi}, csi: {driver: gone.csi.test, volumeHandle: disk}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec: {storageClassName: "", accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
`+fmt.Sprintf(pod, "w1", toolsRef))
	user.run(t, "get", "csinodes")
	name := shows("csi-", "get", "volumeattachments", "-o", "jsonpath={.items[*].metadata.name}")
	patch := func(args ...string) {
		user.run(t, append([]string{"patch", "volumeattachment", name, "--type", "merge", "-p"}, args...)...)
	}
	patch(`{"metadata":{"finalizers":["external-attacher/gone-csi-test"]}}`)
	patch(`{"status":{"attached":true,"detachError":{"message":"the array is offline"}}}`, "--subresource=status")
	shows("gone.csi.test^disk", "get", "node", "w1", "-o", "jsonpath={.status.volumesAttached}")

	user.run(t, "delete", "pod", "on-w1")
	shows("pv/disk", "doctor")
	user.apply(t, fmt.Sprintf(pod, "w2", toolsRef))
	shows("cannot detach it from node w1: the array is offline", "events", "--for=pod/on-w2")
	patch(`{"metadata":{"finalizers":null}}`)
	shows("w2", "get", "volumeattachments")
}
