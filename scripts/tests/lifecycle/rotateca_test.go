package lifecycle

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/shepherd-project/shepherd/scripts/internal/checktest"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// TestRotateCA replaces a CA that cannot sign its successor, after the loss of one machine and while another one is away.
//
//gate:release operations
func TestRotateCA(t *testing.T) {
	testenv.History(t, lastRelease)
	testenv.History(t, strictCA)
	s := newSite(t, "a", "b", "c", "d")
	need(t, "strict-ca", "previous", "apiclient.tar", "kubectl")
	laptop, a, b, c, d := s.laptop, s.hosts["a"], s.hosts["b"], s.hosts["c"], s.hosts["d"]
	laptop.ok("ln -s /builds/kubectl /usr/bin/")
	laptop.ok(fmt.Sprintf(`printf '%%s\n' 'machines: [a, b, c]' 'vip: %s' >cluster.yaml`, clusterVIP))
	laptop.ok("/builds/strict-ca/bin/sheepctl cluster up -f cluster.yaml --from /builds/strict-ca/bin")
	laptop.ok(previousSheepctl + "cluster upgrade -f cluster.yaml --from /builds/previous/bin --no-encryption --backup strict.backup")
	manifest, err := os.ReadFile("testdata/connections.yaml")
	must(t, err)
	site, _, _ := strings.Cut(string(manifest), "---\napiVersion: v1\nkind: Pod")
	laptop.ok("sheepctl image import --all-nodes /builds/web.tar; sheepctl image import --nodes b /builds/apiclient.tar")
	laptop.ok("sheepctl apply -f - <<'EOF'\n" + site + "EOF\nsheepctl rollout status daemonset/web --timeout=3m")
	laptop.ok(`sheepctl run client --image test/apiclient:1 --overrides '{"spec":{"nodeName":"b"}}'`)
	laptop.await("sheepctl logs client | grep '200 OK'")
	laptop.ok("sheepctl cluster upgrade -f cluster.yaml --no-encryption --backup first.backup", "upgraded to v9.0.0")
	volume := laptop.runWithVolume(a)
	laptop.ok("sheepctl access grant developer --role view")
	laptop.ok("ssh c cat /var/lib/shepherd/admin.kubeconfig >stolen.kubeconfig")

	must(t, c.Unplug())
	laptop.ok("sheepctl cluster replace c d --yes", "was not erased", "sheepctl cluster rotate-ca")
	laptop.ok("sheepctl --kubeconfig stolen.kubeconfig --context b get secrets")
	laptop.ok("sheepctl rollout status daemonset/web --timeout=3m")
	// If a is away for five minutes, only the DaemonSet's pod tolerates that.
	pods := []func(){a.unchanged("pgrep --oldest -x web"), b.unchanged("pgrep -x web; pgrep -x apiclient"), d.unchanged("pgrep -x web")}
	must(t, a.Unplug())
	laptop.await("sheepctl get node a | grep NotReady")
	laptop.fails("timeout 30 sheepctl cluster rotate-ca", "waiting for server a", "rotate-ca --without a")
	laptop.fails("sheepctl cluster rotate-ca --without x", "no machine x")

	requests := laptop.ok("sheepctl logs client | wc -l")
	s.visit("the rotation", map[string]visitor{"HTTP": s.httpVisitor(false), "kept HTTP": s.httpVisitor(true)}, func() {
		checktest.Prove(t, laptop.try, checktest.Case{
			Check: "ca-rotation", Subject: "server/b", Status: "warning", Quiet: true, Remedy: "sheepctl cluster rotate-ca",
			Break: func(*testing.T) {
				laptop.ok("systemd-run --unit=rotate -p StandardOutput=file:/root/rotate.log -E HOME=/root sheepctl cluster rotate-ca --without a")
				laptop.await("grep 'step 3 of 4' rotate.log")
				laptop.ok("systemctl kill --signal=KILL rotate; cat rotate.log", "server a does not respond", "removed")
			},
			Fix: func(*testing.T, checktest.Finding) {
				s.follow("how-to/replace-the-ca.md", before("cluster up", func() {
					must(t, a.Plug())
					a.await("journalctl -u shepherd-server | grep 'rotate-ca.*cluster up'")
				}))
			},
		})
	})
	for _, same := range append(pods, volume) {
		same()
	}
	laptop.ok("sheepctl logs client | tail -n +" + requests + " >client.log; tail -1 client.log | grep '200 OK'")
	laptop.fails("grep -E 'x509|401 Unauthorized' client.log")
	laptop.ok("sheepctl rollout status statefulset/db --timeout=3m")
	laptop.ok("kubectl get nodes; kubectl --kubeconfig developer.kubeconfig get pods; sheepctl exec db-0 -- /web -h 2>&1 | grep addr")
	laptop.fails("sheepctl --kubeconfig stolen.kubeconfig --context b --insecure-skip-tls-verify get secrets", "rotate-ca")

	t.Log("pods trust the old CA until the last container from before has ended")
	const authorities = `sheepctl get configmap kube-root-ca.crt -o 'jsonpath={.data.ca\.crt}' | grep -c BEGIN`
	laptop.ok(authorities, "2")
	laptop.ok("sheepctl delete pods --all --grace-period=1 --timeout=3m")
	laptop.await(authorities + " | grep 1")

	t.Log("the last release runs with the new CA")
	const goBack = "sheepctl cluster upgrade --no-encryption --from /builds/previous/bin --allow-downgrade --backup back.backup"
	laptop.ok(goBack, "upgraded to v0.11.0")
}

// TestRestoreFromBeforeRotateCA restores such a backup with and without the old server's data.
//
//gate:release data
func TestRestoreFromBeforeRotateCA(t *testing.T) {
	s := newSite(t, "a", "b")
	laptop, a, b := s.laptop, s.hosts["a"], s.hosts["b"]
	laptop.ok("sheepctl cluster up --servers a --workers b")
	laptop.ok("sheepctl create configmap before; sheepctl backup save --no-encryption before.backup")
	oldCA := b.unchanged("cat /var/lib/shepherd/agent/ca.crt")
	laptop.ok("sheepctl cluster rotate-ca", "the cluster has a new CA")
	newCA := b.unchanged("cat /var/lib/shepherd/agent/ca.crt")

	const restore = "sheepctl cluster restore before.backup --servers a --workers b --yes"
	laptop.ok(restore, "the replacement of the CA")
	newCA()
	laptop.ok("sheepctl cluster confirm-restore; sheepctl get configmap before")
	volume := laptop.runWithVolume(b)

	a.ok("systemctl stop shepherd-server")
	a.ok("cd /var/lib/shepherd; rm -rf set-aside pki raft* snapshots server.json data.keys token admin.kubeconfig")
	laptop.ok(restore, "`rotate-ca`", "agent b has no certificate of the cluster's CA")
	oldCA()
	volume()
	laptop.ok("sheepctl get configmap before; sheepctl get --raw /api/v1/nodes/b/proxy/healthz")
}
