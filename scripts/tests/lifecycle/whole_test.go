package lifecycle

import (
	"fmt"
	"os"
	"testing"
)

// TestApplicationComesBackWhole rehearses the restore of a Helm release, and undoes its deletion. Its web pods find
// PostgreSQL by name and with a password, and its image is one that the namespace has imported.
//
//gate:release data
func TestApplicationComesBackWhole(t *testing.T) {
	s := newSite(t, "a", "x", "store")
	need(t, "databases.tar", "helm3")
	laptop, bucket := s.laptop, s.withBucket()
	must(t, os.CopyFS(laptop.path("/root/shop"), os.DirFS("testdata/shop")))
	const (
		image   = "cluster.local/shop/test/databases:1"
		helm    = "/builds/helm3 -n shop "
		install = helm + "upgrade --install shop ./shop --wait --timeout 10m --set image=" + image
		orders  = " exec -n shop deployment/web -- wget -qO- http://web/cgi-bin/orders"
		restore = "sheepctl backup restore-namespace shop"
	)
	sql := func(statement string) {
		t.Helper()
		laptop.ok(fmt.Sprintf("sheepctl exec -n shop postgres-0 -- psql -h /tmp -U postgres -c %q", statement))
	}
	laptop.ok("sheepctl cluster up a; sheepctl create namespace shop")
	laptop.ok("sheepctl image import --all-nodes -n shop /builds/databases.tar")
	laptop.ok(install + " --set password=first")
	sql("create table orders as select 'saved' as id")
	laptop.ok("sheepctl backup passphrase backup.pass; sheepctl backup schedule --to s3://backups/prod" + bucket.flags())
	laptop.ok("sheepctl backup now")

	t.Log("a rehearsal")
	const inRehearsal = "sheepctl --kubeconfig rehearsal.kubeconfig"
	laptop.ok("sheepctl cluster restore s3://backups/prod x --rehearse --yes"+bucket.flags(), "deployment shop/web has 2 of 2")
	laptop.ok(inRehearsal+orders, "orders: saved")
	laptop.await(inRehearsal + " doctor")
	laptop.ok(inRehearsal+" doctor", "this cluster is a rehearsal")
	laptop.ok("! " + inRehearsal + " doctor | grep -i -e firewall -e 'backup now'")
	s.hosts["x"].ok("systemctl disable --now shepherd-agent shepherd-server; shepherd cleanup --config /etc/shepherd/agent.yaml")

	t.Log("changes after the last backup, an uninstall, and the deletion")
	sql("alter user postgres password 'second'; insert into orders values ('unsaved')")
	laptop.ok(install + " --set password=second --set suspend=true")
	wantLastState := func() {
		t.Helper()
		laptop.ok("sheepctl"+orders, "orders: saved,unsaved")
		laptop.ok("sheepctl get cronjob -n shop billing -o jsonpath={.spec.suspend}", "true")
		laptop.ok(helm+"status shop", "STATUS: deployed", "REVISION: 2")
	}
	laptop.ok(helm + "uninstall shop --wait; sheepctl delete namespace shop")
	laptop.ok(restore, "its last state", "secret/postgres: it was deleted", "image/"+image, "shop/web has 2 of 2", "Namespace shop is restored")
	wantLastState()

	t.Log("a second time, and in parts")
	laptop.ok("sheepctl delete namespace shop")
	laptop.ok(restore + " --only statefulset/postgres")
	laptop.ok("sheepctl rollout status -n shop statefulset/postgres --timeout 5m")
	laptop.ok(restore, "shop/web has 2 of 2")
	wantLastState()

	t.Log("an image that only the target has")
	laptop.ok("sheepctl backup now; " + helm + "uninstall shop --wait")
	laptop.await("sheepctl image rm -n shop " + image)
	laptop.ok(restore, "image/"+image+": from the backup, onto node a", "gets its last data", "shop/web has 2 of 2")
	wantLastState()
	laptop.ok(install + " --set password=second")

	t.Log("what was replaced or revoked just before stays deleted")
	const deploy = "sheepctl create deployment -n renamed --image test/web:1 "
	laptop.ok("sheepctl image import --all-nodes /builds/web.tar; sheepctl create namespace renamed; " + deploy + "old")
	laptop.ok("sheepctl create rolebinding -n renamed intern --clusterrole edit --user intern")
	laptop.ok("sheepctl delete -n renamed deployment/old rolebinding/intern; " + deploy + "new; sheepctl delete namespace renamed")
	laptop.ok("sheepctl backup restore-namespace renamed", "stay deleted: deployment/old, rolebinding/intern", "Namespace renamed is restored")
	laptop.fails("sheepctl get -n renamed deployment/old || sheepctl get -n renamed rolebinding/intern")
	laptop.ok("sheepctl backup restore-namespace renamed --only deployment/old; sheepctl rollout status -n renamed deployment/old")

	t.Log("a namespace that no backup has")
	laptop.ok("sheepctl create namespace young; sheepctl create secret generic key -n young --from-literal key=young")
	laptop.ok("sheepctl delete namespace young; sheepctl backup restore-namespace young")
	laptop.ok("sheepctl get secret -n young key -o jsonpath={.data.key} | base64 -d", "young")
	s.hosts["a"].ok("ls /var/lib/shepherd/backups/deleted-namespaces/deleted.young.*; ! grep -r eW91bmc /var/lib/shepherd/backups")

	t.Log("three bytes of each pack of the claim rot")
	laptop.ok("sheepctl backup now")
	bucket.store.ok(fmt.Sprintf(`for pack in $(%s | grep -oE 'prod/volumes/restic/shop/data/[^<]*/data/[^<]*'); do
		%s -o pack; printf rot | dd of=pack bs=1 seek=20 conv=notrunc; %[2]s -X PUT --data-binary @pack
	done`, bucket.curl(""), bucket.curl("/$pack")+" -H Content-Type:application/octet-stream"))
	laptop.fails("sheepctl backup now", "other bytes than were uploaded")
	laptop.await("sheepctl backup now")
	laptop.ok("sheepctl backup verify", "shop/data: the backup of", "is intact")
	laptop.await("sheepctl doctor | grep 'are in a damaged repository'")
}
