package lifecycle

import (
	"strings"
	"testing"
)

// TestUndoMistakes loses the volume of the Deployment shop/db on worker b in several ways.
//
//gate:release data
func TestUndoMistakes(t *testing.T) {
	s := newSite(t, "a", "b", "store")
	laptop, b, bucket := s.laptop, s.hosts["b"], s.withBucket()
	const (
		// file is as the running pod sees it.
		file  = "/proc/$(pgrep -f 'web shop$')/root/data/file"
		ready = "sheepctl -n shop rollout status deployment/db --timeout=3m"
	)
	laptop.ok("sheepctl cluster up --servers a --workers b")
	bystander := laptop.runPod("idle", b) // imports the image
	deployment := strings.Replace(deploymentDB, "volumeMounts:", "args: [shop], volumeMounts:", 1)
	laptop.ok("sheepctl create namespace shop; sheepctl -n shop create secret generic db --from-literal=password=old")
	laptop.ok("sheepctl -n shop apply -f - <<'EOF'\n" + claimData + "---\n" + deployment + "EOF\n" + ready)
	b.ok("echo rows >" + file)
	laptop.ok("sheepctl backup passphrase backup.pass; sheepctl backup schedule --volumes --to s3://backups/prod" + bucket.flags())

	s.follow("how-to/restore-a-namespace.md")
	b.ok("cat "+file, "rows")

	// The machine stays, but the volume's directory is gone. The second restore does not list the worker.
	laptop.ok("sheepctl backup now; sheepctl backup save plain --no-encryption")
	for _, machines := range []string{"--servers a --workers b", "--servers a"} {
		laptop.ok("sheepctl delete namespace shop; sheepctl delete pv --all")
		b.await("! ls -d /var/lib/shepherd/local-volumes/pvc-*")
		laptop.ok("sheepctl cluster restore plain --yes --confirm "+machines, "claim shop/data is restored on node b")
		b.ok("cat "+file, "rows")
	}
	bystander()

	// The data directory moves to another disk while the pod writes.
	b.ok("systemctl stop shepherd-agent; cp -ax /var/lib/shepherd /var/lib/disk; mount --bind /var/lib/disk /var/lib/shepherd")
	b.ok("echo later >" + file + "; systemctl start shepherd-agent")
	const finding = "sheepctl doctor | grep -m1 'was replaced while a pod used it'"
	laptop.await(finding)
	advice := strings.Split(laptop.ok(finding), "`")[1]
	laptop.fails("sheepctl volume accept shop/data --yes", "stop it first")
	laptop.ok("sheepctl -n shop delete pod -l app=db")
	laptop.await("sheepctl -n shop get events | grep 'FailedMount.*was replaced'")
	b.ok(advice)
	laptop.ok("sheepctl volume accept shop/data --yes") // the advice ends with it
	laptop.ok(ready)
	b.ok("cat "+file, "later")
}
