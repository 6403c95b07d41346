package lifecycle

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// TestRehearse runs a rehearsal on the network of its original. The machine "store" stands for all that is outside.
//
//gate:release data
func TestRehearse(t *testing.T) {
	s := newSite(t, "a", "x", "store")
	nsenter, err := os.ReadFile(testenv.Program(t, "nsenter"))
	must(t, err)
	laptop, spare, bucket := s.laptop, s.hosts["x"], s.withBucket()
	laptop.ok("sheepctl cluster up a --vip " + clusterVIP + "; sheepctl image import --all-nodes /builds/web.tar")
	laptop.ok("sheepctl apply -f - <<'EOF'\n" + claimData + "---\n" + strings.Replace(deploymentDB, "hostname: b", "hostname: a", 1) + `EOF
sheepctl create cronjob billing --image=test/web:1 --schedule='0 0 1 1 *'
sheepctl create job report --image=test/web:1
sheepctl run exporter --image=test/web:1 --overrides='{"spec": {"hostNetwork": true}}'
sheepctl wait pod --all --for=condition=Ready --timeout=3m`)
	const inVolume = "cd /var/lib/shepherd/local-volumes/pvc-*; "
	s.hosts["a"].ok(inVolume + "echo saved >file")
	laptop.ok(fmt.Sprintf(`sheepctl apply -f - <<'EOF'
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: outside}
webhooks:
- name: outside.example.com
  clientConfig: {url: "https://%s:8333"}
  rules: [{operations: [CREATE], apiGroups: [""], apiVersions: [v1], resources: [limitranges]}]
  admissionReviewVersions: [v1]
  sideEffects: None
EOF`, bucket.store.IP))
	laptop.ok("sheepctl backup passphrase backup.pass; sheepctl backup schedule --volumes --to s3://backups/prod" + bucket.flags())
	s.awaitBackups(1, 1)
	laptop.ok("sheepctl backup now")
	sameKubeconfig := laptop.unchanged("sha256sum .kube/config")
	sameBucket := bucket.store.unchanged(bucket.curl("") + " | grep -oE '<(Key|ETag|LastModified)>[^<]*'")

	const inRehearsal = "sheepctl --kubeconfig rehearsal.kubeconfig "
	toBucket := replace("https://s3.example.com", bucket.endpoint)
	s.follow("how-to/restore-a-cluster.md#Rehearse a restore", toBucket, before("disable --now", func() {
		spare.ok(inVolume+"cat file", "saved")
		const pid = `$(for p in $(pgrep -x web); do if [ -f /proc/$p/root/data/file ]; then echo $p; fi; done)`
		const fromPod = "/root/nsenter -n -t " + pid + " curl -sS --max-time 30 -o /dev/null "
		for _, h := range []*host{s.hosts["a"], spare} {
			must(t, os.WriteFile(h.path("/root/nsenter"), nsenter, 0o700))
		}
		s.hosts["a"].ok(fromPod + bucket.endpoint)
		spare.fails(fromPod+bucket.endpoint, "(7)")
		spare.ok(fromPod + "-k https://10.43.0.1/livez; ! grep -F " + clusterVIP + " /proc/net/fib_trie")
		laptop.await(inRehearsal + "get events | grep 'A rehearsal starts no pod with hostNetwork'")
		laptop.ok("! " + inRehearsal + "get pods | grep report")
		laptop.fails("echo '{apiVersion: v1, kind: LimitRange, metadata: {name: l}}' | sed 's/^/---\\n/' | "+inRehearsal+"create -f -", "this cluster is a rehearsal")
		laptop.fails(inRehearsal+"cluster confirm-restore", "can never be confirmed")
		laptop.ok("! " + inRehearsal + "cluster status | grep Pending")

		spare.ok(inVolume + "echo tested >file")
		laptop.ok("sheepctl cluster restore s3://backups/prod x --rehearse --yes"+bucket.flags(), "its earlier rehearsal will be erased")
		spare.ok(inVolume+"cat file", "saved")
	}))
	sameKubeconfig()
	sameBucket()
	laptop.ok("sheepctl get nodes -o name; sheepctl "+currentServer, "node/a", atVIP)
}
