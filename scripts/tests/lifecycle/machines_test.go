package lifecycle

import (
	"fmt"
	"testing"
)

// runWithVolume starts a Deployment whose pod has a local volume on the node, and puts a file there.
func (h *host) runWithVolume(node *host) (kept func()) {
	h.t.Helper()
	node.ok("sheepctl image import /builds/web.tar")
	h.ok(fmt.Sprintf(`sheepctl apply -f - <<END
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      nodeSelector: {kubernetes.io/hostname: %s}
      terminationGracePeriodSeconds: 1
      containers: [{name: db, image: "test/web:1", args: [db], volumeMounts: [{name: data, mountPath: /data}]}]
      volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]
END
sheepctl rollout status statefulset/db --timeout=3m`, node.Name))
	node.ok("cd /var/lib/shepherd/local-volumes/pvc-*; echo precious >file")
	return node.unchanged("cat /var/lib/shepherd/local-volumes/pvc-*/file")
}

//gate:release data
func TestRemoveReplaceRestore(t *testing.T) {
	s := newSite(t, "a", "b", "c", "d", "e")
	laptop, a, c, d := s.laptop, s.hosts["a"], s.hosts["c"], s.hosts["d"]
	laptop.ok(`printf 'machines: [c, a, b]\nworkers: [d]\n' >cluster.yaml; sheepctl cluster up -f cluster.yaml`)
	volume := laptop.runWithVolume(d)

	running := d.unchanged(daemons)
	laptop.fails("sheepctl cluster remove d", "default/data", "--yes", "No machine was changed")
	laptop.fails("sheepctl cluster remove guest@d --yes", "sudo without a password", "still works in the cluster")
	running()
	s.follow("how-to/remove-a-worker.md")
	volume()
	d.fails("pgrep -f 'shepherd|web db' || systemctl is-enabled shepherd-agent")

	// The first server of the file is also the current context.
	laptop.ok("sheepctl config set-context --current --namespace=kube-public; sheepctl config current-context | grep -- '-c$'")
	s.follow("how-to/replace-a-server.md", before("cluster replace", func() { must(t, c.Unplug()) }))
	laptop.ok("sheepctl config view --minify; sheepctl config set-context --current --namespace=default", "namespace: kube-public")
	laptop.fails("grep -F " + c.IP + ": .kube/config")
	laptop.ok("sheepctl cluster up -f cluster.yaml", "c: warning: left out, because e has replaced it", "d: warning: left out", "3 server(s) and 3 node(s)")

	laptop.ok("echo secret >passphrase; echo other >wrong; sheepctl create configmap before; sheepctl backup save cluster.backup --passphrase-file passphrase")
	laptop.ok("sheepctl create configmap after; head -c 999 cluster.backup >cut.backup")
	laptop.runPod("late", a)
	pod, running := a.unchanged("pgrep -f 'web late$'"), a.unchanged(daemons)
	const restore = "sheepctl cluster restore --passphrase-file "
	laptop.fails(restore+"wrong cluster.backup a,b,e --yes", "passphrase")
	laptop.fails(restore+"passphrase cut.backup a,b,e --yes", "cut.backup")
	laptop.fails(restore+"passphrase cluster.backup a,b --yes", "the old server e", "still runs", "No machine was changed")
	running()
	s.follow("how-to/restore-a-cluster.md#Restore a backup", before("confirm-restore", func() {
		pod()
		laptop.ok("sheepctl doctor || true", "pending", "confirm-restore")
		laptop.fails("sheepctl doctor | grep 'too old resource version'")
	}))
	a.await("! pgrep -f 'web late$'")
	a.ok("test -s /var/lib/shepherd/set-aside/server-*/raft.db")
	laptop.ok("sheepctl get configmap before")
	laptop.fails("sheepctl get configmap after || sheepctl cluster status | grep Pending")
}
