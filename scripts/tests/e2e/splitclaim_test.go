package e2e

import (
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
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

// startOnHandwrittenVolumes gives each worker a volume at the same path, and starts three replicas of one new claim.
// It returns the directories that the workers see at that path.
func startOnHandwrittenVolumes(t *testing.T, c *testCluster, namespace string) (p *clientProgram, disks []string) {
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
		p.apply(t, fmt.Sprintf(`---
{apiVersion: v1, kind: PersistentVolume, metadata: {name: %s-%s}, spec: {storageClassName: %[1]s, local: {path: %[3]q},
  accessModes: [ReadWriteOnce], capacity: {storage: 1Gi}, nodeAffinity: {required: {nodeSelectorTerms: [
  {matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [%[2]s]}]}]}}}}`, namespace, w.Name, path))
	}
	p.apply(t, sharedClaimApp)
	awaitOutput(t, p, "get pods", `(?s)Pending.*Pending.*Pending`)
	p.apply(t, `---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data},
  spec: {storageClassName: `+namespace+`, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}`)
	p.run(t, "rollout", "status", "deployment/web", "--timeout=300s")
	return p, disks
}

func nodesOfWeb(t *testing.T, c *testCluster, p *clientProgram) map[string]bool {
	nodes := map[string]bool{}
	for _, pod := range mustRunningPods(t, c, p.namespace) {
		nodes[pod.node] = true
	}
	return nodes
}

// TestUpgradeWithASplitClaim lets v0.8.0 split a claim over three disks, upgrades, and follows the finding's remedy.
//
//gate:release data
func TestUpgradeWithASplitClaim(t *testing.T) {
	const release = "9d53dcef"
	testenv.History(t, release)
	build := exec.Command("../../earlier", "programs", release, "v0.8.0")
	build.Stderr = t.Output()
	built, err := build.Output()
	noError(t, err)
	c := ownCluster(t, 3)
	restartAll := func(dir, version string) {
		for _, h := range c.hosts() {
			noError(t, h.Daemon.Kill())
			h.Daemon.Path = filepath.Join(dir, "shepherd")
			noError(t, h.Daemon.Start())
			testenv.Eventually(t, "healthy servers", c.serversHealthy)
		}
		awaitOutput(t, c.sheepctl(t), "get nodes", "(?s)("+regexp.QuoteMeta(version)+".*){3}")
	}
	current := c.sheepctl(t).run(t, "get", "node", "w1", "-o", "jsonpath={.status.nodeInfo.kubeletVersion}")
	restartAll(filepath.Join(strings.TrimSpace(string(built)), "bin"), "shepherd.0.8.0")
	p, disks := startOnHandwrittenVolumes(t, c, "split")
	before := mustRunningPods(t, c, p.namespace)
	if len(nodesOfWeb(t, c, p)) != 3 {
		t.Fatalf("the release has not split the claim: %v", before)
	}

	restartAll(binDir, current)
	remedy := awaitOutput(t, p, "doctor", "(?s)split over disks.*?`sheepctl (delete pod .*?)`.*?`sheepctl (delete pv .*?)`")
	t.Log(remedy[0])
	if after := mustRunningPods(t, c, p.namespace); !maps.Equal(after, before) {
		t.Fatalf("the upgrade has changed the pods from %v to %v", before, after)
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

	fresh, _ := startOnHandwrittenVolumes(t, c, "fresh")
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
