package lifecycle

import "testing"

// TestMoveFromK3s gives each cluster of the page a namespace. Its commands use only Kubernetes' API.
//
//gate:release data
func TestMoveFromK3s(t *testing.T) {
	s := newSite(t, "b")
	need(t, "kubectl", "databases.tar")
	laptop, b := s.laptop, s.hosts["b"]
	laptop.ok("ln -s /builds/kubectl /usr/bin/; sheepctl cluster up b")
	b.ok("sheepctl image import /builds/databases.tar")
	laptop.ok(`for name in k3s shepherd out; do
		kubectl create namespace $name; kubectl config view --raw >$name.yaml; kubectl --kubeconfig $name.yaml config set-context --current --namespace $name
	done`)
	laptop.ok("cat >app.yaml <<'EOF'\n" + appOfK3s + "EOF")
	start := func(namespace string) {
		laptop.ok("kubectl apply -f app.yaml -n " + namespace + "; kubectl rollout status deployment db --timeout 3m -n " + namespace)
	}
	start("k3s")
	in := func(namespace, script string) string {
		return "kubectl -n " + namespace + " exec deployment/db -- sh -ec \"cd /data; " + script + "\""
	}
	laptop.ok(in("k3s", "mkdir -m 700 .db; sqlite3 .db/app 'create table t as select value from generate_series(1, 100000)'; ln -s .db/app 'a link'; chown -R 999:998 .db"))
	const read = "sqlite3 'a link' 'select count(*) from t'; stat -c '%u:%g %a' .db"

	s.follow("how-to/move-from-k3s.md", replace("image: busybox", "image: test/databases:1"), before("scale deployment db", func() {
		laptop.fails("sh copy-claim.sh data k3s.yaml shepherd.yaml", "a pod still uses it")
	}))
	laptop.ok(in("shepherd", read), "100000", "999:998 700")

	laptop.ok("kubectl -n shepherd scale deployment db --replicas 0; kubectl -n shepherd wait pod -l app=db --for delete --timeout 3m")
	laptop.fails("sh copy-claim.sh data shepherd.yaml k3s.yaml", "already exists")
	laptop.ok("sh copy-claim.sh data shepherd.yaml out.yaml", "is complete")
	start("out")
	laptop.ok(in("out", read), "100000", "999:998 700")
}

const appOfK3s = `apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec: {storageClassName: local-path, accessModes: [ReadWriteOnce], resources: {requests: {storage: 100Mi}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: db, labels: {app: db}}
spec:
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      terminationGracePeriodSeconds: 1
      containers: [{name: db, image: test/databases:1, command: [sleep, "3600"], volumeMounts: [{name: data, mountPath: /data}]}]
      volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]
`
