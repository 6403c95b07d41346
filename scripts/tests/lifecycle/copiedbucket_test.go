package lifecycle

import (
	"fmt"
	"strings"
	"testing"

	"github.com/shepherd-project/shepherd/scripts/s3server"
)

// TestRestoreFromACopiedBucket leaves nothing of the target that the backup names: neither its objects nor its key.
//
//gate:release data
func TestRestoreFromACopiedBucket(t *testing.T) {
	s := newSite(t, "a", "x", "store")
	laptop, bucket := s.laptop, s.withBucket()
	laptop.ok("sheepctl cluster up a; sheepctl image import --all-nodes /builds/web.tar")
	laptop.ok("sheepctl apply -f - <<'EOF'\n" + claimData + "---\n" +
		strings.Replace(deploymentDB, "hostname: b", "hostname: a", 1) +
		"EOF\nsheepctl wait deployment/db --for=condition=Available --timeout=3m")
	const inVolume = "cd /var/lib/shepherd/local-volumes/pvc-*; "
	s.hosts["a"].ok(inVolume + "echo saved >file")
	laptop.ok("sheepctl backup passphrase backup.pass")
	laptop.ok("sheepctl backup schedule --volumes --to s3://backups/prod" + bucket.flags())
	s.awaitBackups(1, 1)
	laptop.ok("sheepctl backup save cluster.backup --passphrase-file backup.pass; rm -r .kube")
	s.hosts["a"].powerOff()
	delete(s.hosts, "a")

	original := bucket.curl("/prod/$name")
	bucket.store.ok(fmt.Sprintf(`for name in $(%s | grep -oE '<Key>prod/[^<]*[^</]<' | cut -d/ -f2- | tr -d '<'); do
		%s -o object; %s -T object; %[2]s -X DELETE
	done`, bucket.curl(""), original, bucket.curl("/copy/$name")))
	rotate := "sed -i s/" + s3server.AccessKey + "/new-access/ "
	bucket.store.ok(rotate + "s3/s3.json; systemctl restart s3")
	laptop.ok(rotate + "s3.keys")
	laptop.await("sheepctl backup verify s3://backups/copy" + bucket.flags() + " | grep 'can be restored'")
	laptop.fails("sheepctl backup verify cluster.backup --passphrase-file backup.pass", "stored in the backup")

	laptop.ok("sheepctl cluster restore s3://backups/copy x --yes --confirm"+bucket.flags(),
		"the backup schedule gets the target s3://backups/copy", "claim default/data is restored")
	s.hosts["x"].ok(inVolume+"cat file", "saved")
	laptop.ok("sheepctl backup now", "s3://backups/copy", "saved claim default/data")
}
