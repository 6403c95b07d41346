package e2e

import (
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// sharedClaimApp waits for its claim, so that the scheduler gets all its pods at once.
const sharedClaimApp = `---
{apiVersion: apps/v1, kind: Deployment, metadata: {name: web}, spec: {replicas: 3, selector: {matchLabels: {app: web}},
  template: {metadata: {labels: {app: web}}, spec: {` + sharedClaimPod + `}}}}`

const sharedClaimPod = `terminationGracePeriodSeconds: 1, securityContext: {runAsUser: 0},
  volumes: [{name: data, persistentVolumeClaim: {claimName: data}}], containers: [{name: web, image: "` + webRef + `",
  args: [-write, /data/rows], volumeMounts: [{name: data, mountPath: /data}]}]`

// createHandwrittenVolumes gives each worker a volume at the same path. A node reaches a volume if it has a label
// with the volume's name. It returns the directories that the workers see at that path.
func createHandwrittenVolumes(t *testing.T, c *testCluster, namespace string) (p *clientProgram, disks []string) {
	p = emptySpace(t, c, namespace)
	p.apply(t, `---
{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {name: `+namespace+`},
  provisioner: kubernetes.io/no-provisioner, volumeBindingMode: WaitForFirstConsumer}`)
	path := filepath.Join(c.dir, namespace)
	for _, w := range c.workers {
		disk := path + "-" + w.Name
		disks = append(disks, disk)
		noError(t, os.MkdirAll(path, 0o755))
		noError(t, os.Mkdir(disk, 0o755))
		noError(t, w.Run(exec.Command("mount", "--bind", disk, path)))
		volume := namespace + "-" + w.Name
		p.run(t, "label", "node", w.Name, volume+"=true")
		p.apply(t, fmt.Sprintf(`---
{apiVersion: v1, kind: PersistentVolume, metadata: {name: %s}, spec: {storageClassName: %s, local: {path: %q},
  accessModes: [ReadWriteOnce, ReadWriteMany], capacity: {storage: 1Gi}, nodeAffinity: {required: {nodeSelectorTerms: [
  {matchExpressions: [{key: %[1]s, operator: Exists}]}]}}}}`, volume, namespace, path))
	}
	return p, disks
}

// splitClaim leaves the state that the scheduler of v0.8.0 has stored for three replicas of one new claim: each pod
// writes to its own node's disk, the claim has one of the volumes, and the others are reserved for it.
func splitClaim(t *testing.T, c *testCluster) (p *clientProgram, disks []string) {
	p, disks = createHandwrittenVolumes(t, c, "split")
	p.run(t, "label", "node", "w2", "w3", "split-w1=true")
	p.apply(t, `---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data},
  spec: {storageClassName: split, volumeName: split-w1, accessModes: [ReadWriteMany], resources: {requests: {storage: 1Gi}}}}`)
	p.apply(t, sharedClaimApp)
	p.run(t, "rollout", "status", "deployment/web", "--timeout=300s")
	p.run(t, "label", "node", "w2", "w3", "split-w1-")
	uid := p.run(t, "get", "pvc", "data", "-o", "jsonpath={.metadata.uid}")
	for _, volume := range []string{"split-w2", "split-w3"} {
		p.run(t, "wait", "--for=jsonpath={.status.phase}=Available", "pv/"+volume)
		p.run(t, "patch", "pv", volume, "-p", `{"metadata": {"annotations": {"pv.kubernetes.io/bound-by-controller": "yes"}},
			"spec": {"claimRef": {"namespace": "split", "name": "data", "uid": "`+uid+`"}}}`)
	}
	return p, disks
}

// startOnHandwrittenVolumes starts three replicas of one new claim, for which each worker has a volume.
func startOnHandwrittenVolumes(t *testing.T, c *testCluster, namespace string) *clientProgram {
	p, _ := createHandwrittenVolumes(t, c, namespace)
	p.apply(t, sharedClaimApp)
	awaitOutput(t, p, "get pods", `(?s)Pending.*Pending.*Pending`)
	p.apply(t, `---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data},
  spec: {storageClassName: `+namespace+`, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}`)
	p.run(t, "rollout", "status", "deployment/web", "--timeout=300s")
	return p
}

func nodesOfWeb(t *testing.T, c *testCluster, p *clientProgram) map[string]bool {
	nodes := map[string]bool{}
	for _, pod := range mustRunningPods(t, c, p.namespace) {
		nodes[pod.node] = true
	}
	return nodes
}

// TestSplitClaimIsRepaired follows the finding's remedy for a claim on three disks, and requires that a new one stays whole.
//
//gate:release data
func TestSplitClaimIsRepaired(t *testing.T) {
	c := ownCluster(t, 3)
	p, disks := splitClaim(t, c)
	before := mustRunningPods(t, c, p.namespace)
	if len(nodesOfWeb(t, c, p)) != 3 {
		t.Fatalf("the claim is not split: %v", before)
	}

	awaitOutput(t, p, "get pv", `(?s)Failed.*Failed`)
	remedy := awaitOutput(t, p, "doctor", "(?s)split over disks.*?`sheepctl (delete pod .*?)`.*?`sheepctl (delete pv .*?)`")
	t.Log(remedy[0])
	if after := mustRunningPods(t, c, p.namespace); !maps.Equal(after, before) {
		t.Fatalf("the pods have changed from %v to %v", before, after)
	}
	p.run(t, strings.Fields(remedy[1])...)
	p.run(t, "rollout", "status", "deployment/web", "--timeout=300s")
	p.run(t, strings.Fields(remedy[2])...)
	testenv.Eventually(t, "the end of the finding", func() error {
		if out, _ := p.try(t, "", "doctor"); strings.Contains(out, "split over disks") {
			return fmt.Errorf("doctor says:\n%s", out)
		}
		return nil
	})
	for _, disk := range disks {
		if rows, err := os.ReadFile(filepath.Join(disk, "rows")); len(rows) == 0 {
			t.Errorf("%s has no rows: %v", disk, err)
		}
	}

	fresh := startOnHandwrittenVolumes(t, c, "fresh")
	for _, p := range []*clientProgram{p, fresh} {
		if nodes := nodesOfWeb(t, c, p); len(nodes) != 1 {
			t.Errorf("the pods of namespace %s are on %v", p.namespace, nodes)
		}
	}
	other := "w1"
	if nodesOfWeb(t, c, fresh)[other] {
		other = "w2"
	}
	fresh.apply(t, "---\n{apiVersion: v1, kind: Pod, metadata: {name: stray}, spec: {nodeName: "+other+", "+sharedClaimPod+"}}")
	t.Log(awaitOutput(t, fresh, "describe pod stray", "FailedMount.*does not match node "+other+".*")[0])
}
