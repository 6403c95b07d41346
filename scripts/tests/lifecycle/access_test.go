package lifecycle

import (
	"fmt"
	"testing"

	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// TestAccessAndVolumeData starts with the last release, and upgrades it under running pods.
//
//gate:release data
func TestAccessAndVolumeData(t *testing.T) {
	testenv.History(t, lastRelease)
	s := newSite(t, "a", "b", "c")
	need(t, "previous", "kubectl", "restic")
	laptop, b := s.laptop, s.hosts["b"]
	laptop.ok("ln -s /builds/kubectl /usr/bin/; /builds/previous/bin/sheepctl cluster up --servers a,b,c --workers a,b,c --from /builds/previous/bin")
	b.ok("ln -s /builds/restic /usr/bin/")
	idle := laptop.runPod("idle", b)
	laptop.ok("sheepctl apply -f - <<'EOF'\n" + claimData + "---\n" + deploymentDB + "EOF\nsheepctl wait deployment/db --for=condition=Available --timeout=3m")
	b.ok("cd /var/lib/shepherd/local-volumes/*; mkdir tables; echo precious >tables/orders; chown 999:999 tables/orders")

	laptop.ok(previousSheepctl+"access grant early", "early has the role view in all namespaces")
	laptop.ok("sheepctl cluster upgrade --no-encryption --from /builds/new/bin", "upgraded to")
	laptop.ok("kubectl --kubeconfig early.kubeconfig --context a get pods; sheepctl access revoke early", "idle", "revoked")
	idle()

	s.follow("how-to/give-access.md")
	s.refusedGrants()
	s.revokeOpenSessions()
	s.backUpVolumes()
}

func (s *site) refusedGrants() {
	laptop := s.laptop
	laptop.ok("sheepctl access grant owner --role admin -n shop; stat -c %a owner.kubeconfig; grep -c server: owner.kubeconfig", "600\n3")
	unchanged := laptop.unchanged("sheepctl access list -o json; sha256sum *.kubeconfig")
	for arguments, want := range map[string]string{
		"owner --file other.kubeconfig": "has access already",
		"x --file owner.kubeconfig":     "exists",
		"x --file missing/x":            "cannot create",
		"../x":                          "invalid name",
		"x --role viewer":               `role "viewer" does not exist`,
		"x -n shpo":                     `namespace "shpo" does not exist`,
		"x -n ''":                       "--namespace is empty",
		"x --expires 0s":                "between 1s and 365d",
		"x --expires 400d":              "between 1s and 365d",
		"x --kubeconfig owner.kubeconfig -n shop": "you may not grant access",
	} {
		laptop.fails("sheepctl access grant "+arguments, want)
	}
	laptop.fails("sheepctl access revoke nobody", "has no access")
	laptop.fails("sheepctl access revoke owner --kubeconfig owner.kubeconfig", "forbidden")
	unchanged()
}

func (s *site) revokeOpenSessions() {
	laptop := s.laptop
	laptop.ok("sheepctl access grant operator --role edit -n default --file first")
	sessions := map[string][2]string{ // the command, and what it prints when it has begun
		"a": {"get pods --watch", "idle"},
		"b": {"get configmaps --watch", "kube-root-ca"},
		"c": {"exec idle -- /web -addr :9000", "9000"},
	}
	for server, session := range sessions {
		laptop.ok(fmt.Sprintf("systemd-run --unit=session-%s --same-dir -p StandardOutput=file:/root/%[1]s.log kubectl --kubeconfig first --context %[1]s %s", server, session[0]))
		laptop.await(fmt.Sprintf("grep %s %s.log; systemctl is-active session-%[2]s", session[1], server))
	}
	laptop.ok("systemd-run --unit=ui --same-dir -p StandardOutput=file:/root/ui.log sheepctl --kubeconfig first ui --no-browser")
	laptop.await("grep Dashboard: ui.log")
	laptop.ok(`link=$(sed -n 's/^Dashboard: //p' ui.log); ui=http://$(echo $link | cut -d/ -f3)
		key=$(curl -fsS $ui/local/login -H 'Content-Type: application/json' -d "{\"token\":\"${link#*token=}\"}" | cut -d'"' -f4)
		curl -fsS -H "Authorization: Bearer $key" $ui/local/session $ui/api/v1/namespaces/default/pods`, `"namespace":"default"`, "PodList", `"idle"`)
	laptop.ok("systemctl stop ui; sheepctl access revoke operator; sheepctl access grant operator --role cluster-admin --file second")
	for server := range sessions {
		laptop.fails("sheepctl --kubeconfig first --context "+server+" get pods", "was revoked")
		laptop.ok("kubectl --kubeconfig second get nodes --context " + server)
		laptop.await("! systemctl is-active session-" + server)
	}
	laptop.ok("sheepctl --kubeconfig second access grant helper")
	laptop.await("sheepctl --kubeconfig second cluster status")
	laptop.fails("sheepctl run root --image test/web:1 --privileged", "violates PodSecurity") // the level outlives the grant
	laptop.ok("sheepctl label namespace default pod-security.kubernetes.io/enforce-")
}

func (s *site) backUpVolumes() {
	laptop, b := s.laptop, s.hosts["b"]
	// This pod mounts what Velero's node agent does, and makes its checks.
	laptop.ok("sheepctl apply -f - <<'EOF'\n" + podNodeAgent + "EOF\nsheepctl wait pod/node-agent --for=condition=Ready --timeout=3m")
	const hostPods = "/proc/$(pgrep -f 'web node-agent$')/root/host_pods"
	orders := func() string {
		return hostPods + "/" + laptop.ok("sheepctl get pod -l app=db -o jsonpath={.items[0].metadata.uid}") + "/volumes/*/" +
			laptop.ok("sheepctl get pvc data -o jsonpath={.spec.volumeName}") + "/tables/orders"
	}
	b.await("cd " + hostPods + "; ls -d " + laptop.ok("sheepctl get pods -A --field-selector spec.nodeName=b,status.phase=Running -o jsonpath={.items[*].metadata.uid}"))
	b.await("grep precious " + orders())

	s.follow("how-to/back-up-volumes-by-hand.md", replace("image: busybox", "image: test/web:1"), before("on-volume.sh restore.sh", func() {
		laptop.ok("sheepctl scale deployment db --replicas 0; sheepctl wait pod -l app=db --for delete --timeout 3m")
		b.ok("cat /var/lib/shepherd/local-volumes/*/tables/orders", "precious") // its pod is gone
		laptop.ok("sheepctl cordon a c; sheepctl delete pvc data; sheepctl apply -f - <<'EOF'\n" + claimData + "EOF")
		laptop.ok("sheepctl delete pv --all")
		b.await("! ls /var/lib/shepherd/local-volumes/*")
	}))
	laptop.ok("sheepctl scale deployment db --replicas 1; sheepctl rollout status deployment/db --timeout=3m")
	b.ok("cat "+orders()+"; stat -c %u:%g "+orders(), "precious", "999:999")

	b.ok("systemctl stop shepherd-agent; shepherd cleanup")
	b.fails("grep /var/lib/kubelet/ /proc/mounts || ls -d /var/lib/kubelet/pods/*")
	b.ok("cat /var/lib/shepherd/local-volumes/*/tables/orders", "precious")
}

const claimData = `apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
`

const deploymentDB = `apiVersion: apps/v1
kind: Deployment
metadata: {name: db}
spec:
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      nodeSelector: {kubernetes.io/hostname: b}
      containers: [{name: db, image: "test/web:1", volumeMounts: [{name: files, mountPath: /data}]}]
      volumes: [{name: files, persistentVolumeClaim: {claimName: data}}]
`

const podNodeAgent = `apiVersion: v1
kind: Pod
metadata: {name: node-agent}
spec:
  nodeName: b
  containers: [{name: agent, image: "test/web:1", args: [node-agent], volumeMounts: [{name: pods, mountPath: /host_pods, mountPropagation: HostToContainer}]}]
  volumes: [{name: pods, hostPath: {path: /var/lib/kubelet/pods}}]
`
