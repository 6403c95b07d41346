package lifecycle

import "testing"

// TestRestoreAsksEveryOldServer lists a server first that was off during a revocation and a replacement of the CA.
//
//gate:release data
func TestRestoreAsksEveryOldServer(t *testing.T) {
	s := newSite(t, "a", "b", "c")
	laptop, a := s.laptop, s.hosts["a"]
	laptop.ok("sheepctl cluster up a,b,c")
	laptop.ok("sheepctl access grant developer --role cluster-admin; ssh a cat /var/lib/shepherd/admin.kubeconfig >leaked.kubeconfig")
	laptop.ok("sheepctl create rolebinding intern --clusterrole=edit --user=intern")
	laptop.ok("sheepctl create namespace shop; for n in team former; do sheepctl create rolebinding $n -n shop --clusterrole=edit --user=$n; done")
	laptop.ok("sheepctl backup save --no-encryption before.backup; sheepctl create configmap later")

	a.ok("systemctl stop shepherd-server shepherd-agent")
	laptop.ok("sheepctl access revoke developer; sheepctl delete rolebinding intern")
	laptop.ok("sheepctl delete rolebinding -n shop former; sheepctl delete namespace shop")
	laptop.ok("sheepctl cluster rotate-ca --without a --now", "the cluster has a new CA")
	laptop.await("sheepctl doctor | grep 'has left it out'")
	laptop.fails("sheepctl doctor | grep 'returns by itself'")

	const restore = "sheepctl cluster restore before.backup a,b,c --yes"
	kept := []string{"stays in force: the replacement of the CA", "stays in force: the end of the access grant developer",
		"stays in force: the deletion of the RoleBinding default/intern"}
	laptop.ok(restore+" --dry-run", kept...)
	for _, name := range []string{"b", "c"} { // now only their disks can tell
		s.hosts[name].ok("systemctl stop shepherd-server")
	}
	laptop.ok(restore, append([]string{"will restore the backup as server a"}, kept...)...)
	for _, file := range []string{"leaked.kubeconfig", "developer.kubeconfig"} {
		laptop.fails("sheepctl --kubeconfig "+file+" --insecure-skip-tls-verify get secrets", "must be logged in")
	}
	laptop.fails("sheepctl get rolebinding intern", "not found")
	laptop.fails("sheepctl get rolebinding -n shop former", "not found")
	laptop.ok("sheepctl get rolebinding -n shop team")
	laptop.fails("sheepctl get configmap later", "not found")
}
