package e2e

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/scripts/internal/cloud"
)

// TestSingleWritersLeaveALostNode unplugs a worker with three databases, under the default graces: a fenced
// StatefulSet, a fenced Deployment, and one whose volume a storage operator takes away. The events show
// that none has waited for the node to be NotReady.
//
//gate:release data
func TestSingleWritersLeaveALostNode(t *testing.T) {
	c := newCSICluster(t, usualConfig)
	c.checked(t, func() {
		w := c.workers[0]
		c.user.run(t, "cordon", "w2")
		set := c.startDatabase(t, "set", "shepherd.io/fence-after: 6s", true)
		deployment := c.startDatabase(t, "deployment", "shepherd.io/fence-after: 6s", true,
			"StatefulSet", "Deployment", "serviceName: deployment", "strategy: {type: Recreate}")
		cut := c.startDatabase(t, "cut", `shepherd.io/rebalance: "true"`, true) // its hostPath holds no data
		c.user.run(t, "uncordon", "w2")
		attachment := c.attachmentOf(t, "cut")

		c.cloud.AllowForcedDetach(w.Name, true)
		fenced := map[string]*database{c.handleOf(t, "set"): set, c.handleOf(t, "deployment"): deployment}
		c.cloud.Intercept(func(call cloud.Call) cloud.Fault {
			if db := fenced[call.Volume]; db != nil && call.Method == cloud.Detach && !call.Done && db.stopped() != nil {
				t.Errorf("volume %s was detached from a running fenced database", call.Volume)
			}
			return cloud.None
		})
		noError(t, w.Unplug())
		lost := time.Now()
		c.awaitEvent(t, "NodeLost", w.Name, "")
		t.Logf("StatefulSet: writes again after %v", set.awaitRun(t, lost))
		t.Logf("Deployment: writes again after %v", deployment.awaitRun(t, lost))
		c.cloud.Intercept(nil)
		for _, name := range []string{"set-0", "deployment-"} {
			c.awaitEvent(t, "TaintManagerEviction", name, "is lost, and the pod's fencing lease has ended")
		}

		// The operator sees a Ready node, so it deletes the pod with a grace period. The lab's disks cannot
		// reject a writer, so the power cut stands in for that.
		noError(t, c.powerOff(w))
		released := time.Now()
		c.user.run(t, "delete", "pod", cut.pod, "--wait=false")
		c.user.run(t, "delete", "volumeattachment", attachment, "--wait=false")
		t.Logf("after the operator's deletions: writes again after %v", cut.awaitRun(t, released))
		c.awaitEvent(t, "StorageCutOff", cut.pod, "")

		noError(t, powerOn(w))
		c.awaitHealed(t, w)
		pods, err := c.client.CoreV1().Pods("default").List(t.Context(), metav1.ListOptions{LabelSelector: "app=deployment"})
		noError(t, err)
		if len(pods.Items) != 1 {
			t.Fatalf("the Deployment has %d pods, want 1", len(pods.Items))
		}
		deployment.pod = pods.Items[0].Name
		for _, db := range []*database{set, deployment, cut} {
			db.verify(t)
		}
		c.user.run(t, "delete", "deployment", "deployment")
	})
}

// attachmentOf returns the name of the one attachment of a claim's volume.
func (c *csiCluster) attachmentOf(t testing.TB, claim string) string {
	t.Helper()
	volume := c.user.run(t, "get", "pvc", claim, "-o", "jsonpath={.spec.volumeName}")
	return c.user.run(t, "get", "volumeattachments", "-o", `jsonpath={.items[?(@.spec.source.persistentVolumeName=="`+volume+`")].metadata.name}`)
}

// handleOf returns the driver's name of a claim's volume.
func (c *csiCluster) handleOf(t testing.TB, claim string) string {
	t.Helper()
	volume := c.user.run(t, "get", "pvc", claim, "-o", "jsonpath={.spec.volumeName}")
	return c.user.run(t, "get", "pv", volume, "-o", "jsonpath={.spec.csi.volumeHandle}")
}

// awaitEvent waits for an event about an object whose name has the prefix.
func (c *csiCluster) awaitEvent(t testing.TB, reason, prefix, text string) {
	t.Helper()
	c.eventually(t, "the event "+reason+" of "+prefix, func(ctx context.Context) error {
		events, err := c.client.CoreV1().Events("").List(ctx, metav1.ListOptions{FieldSelector: "reason=" + reason})
		if err != nil {
			return err
		}
		for _, e := range events.Items {
			if strings.HasPrefix(e.InvolvedObject.Name, prefix) && strings.Contains(e.Message, text) {
				return nil
			}
		}
		return fmt.Errorf("none of %d such events matches", len(events.Items))
	})
}
