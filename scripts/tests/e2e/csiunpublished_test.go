package e2e

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/shepherd-project/shepherd/scripts/internal/cloud"
)

// TestCSIWithoutControllerPublish has a driver that cannot cut off a node: first with an attacher
// that only marks attachments, then with attachRequired: false. The cloud reports a volume that is
// staged on two nodes, or deleted while it is staged.
//
//gate:release data
func TestCSIWithoutControllerPublish(t *testing.T) {
	c := newCSICluster(t, quickConfig, `args: [`, `args: [-publish=false, `)
	if !t.Run("attached", func(t *testing.T) { c.checked(t, func() { c.testFencingIsNotEnough(t) }) }) {
		return
	}
	c.user.run(t, "delete", "csidriver", "loop.csi.test")
	c.user.apply(t, "{apiVersion: storage.k8s.io/v1, kind: CSIDriver, metadata: {name: loop.csi.test}, spec: {attachRequired: false}}")
	t.Run("granted", func(t *testing.T) {
		c.checked(t, func() { c.testOneNodeAndLateUnstage(t) })
		c.checked(t, func() { c.testFencingIsNotEnough(t) })
	})
}

// testFencingIsNotEnough: a partitioned worker kills its fenced database, but cannot unstage.
func (c *csiCluster) testFencingIsNotEnough(t *testing.T) {
	db := c.startDatabase(t, "db", fenceAnnotation, true)
	w := c.workerOf(t, db.pod)
	c.cloud.Intercept(func(call cloud.Call) cloud.Fault {
		if call.Method == cloud.Unstage && call.Node == w.Name {
			return cloud.Fail
		}
		return cloud.None
	})
	noError(t, w.Unplug())
	lost := time.Now()
	c.eventually(t, "the database's replacement", func(context.Context) error {
		if node, _ := c.user.try(t, "", "get", "pod", db.pod, "--ignore-not-found", "-o=jsonpath={.spec.nodeName}"); !strings.HasPrefix(node, "w") || strings.Contains(node, w.Name) {
			return errors.New("it is on " + node)
		}
		return nil
	})
	c.awaitWarning(t, db.pod, "fencing is not enough")
	c.cloud.Intercept(nil)
	noError(t, w.Plug())
	db.awaitRun(t, lost)
	c.awaitHealed(t, w)
	db.verify(t)
}

func (c *csiCluster) testOneNodeAndLateUnstage(t *testing.T) {
	c.user.apply(t, csiClaim("data", "")+csiPod("first", "w1", "data"))
	c.tool(t, "first", "write", "/data/file", "kept")
	c.user.apply(t, csiPod("second", "w2", "data"))
	c.awaitWarning(t, "second", "already used by a pod on node w1")
	c.removePod(t, "first")
	c.wantInPod(t, "second", "kept", "show", "/data/file")

	awaitUnstage, resume := c.hold(t, cloud.Unstage, false)
	c.user.run(t, "delete", "pod/second", "pvc/data", "--wait=false")
	awaitUnstage()
	c.eventually(t, "the volume waits for its unmount", func(context.Context) error {
		if events := c.user.run(t, "events"); !strings.Contains(events, "deleted when node w2 has given it up") {
			return errors.New("no event says so")
		}
		return nil
	})
	resume(cloud.None)
}
