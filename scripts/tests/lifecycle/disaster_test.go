package lifecycle

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/shepherd-project/shepherd/scripts/s3server"
)

// bucket is SeaweedFS on the site's machine "store".
type bucket struct {
	store    *host
	endpoint string
	key      string
}

// withBucket also gives the other machines restic, because the lab reaches no package repository.
func (s *site) withBucket() *bucket {
	need(s.t, "weed", "restic")
	store := s.hosts["store"]
	b := &bucket{store, fmt.Sprintf("http://%s:8333", store.IP), s3server.AccessKey}
	store.ok(fmt.Sprintf("mkdir s3; cd s3; echo '%s' >s3.json; systemd-run --unit=s3 -p KillSignal=KILL --same-dir /builds/weed %s -dir=. -s3.ip.bind=%s",
		s3server.Config, strings.Join(s3server.Args, " "), store.IP))
	for _, h := range s.hosts {
		h.ok("ln -s /builds/restic /usr/bin/")
	}
	b.awaitStart()
	s.laptop.ok(fmt.Sprintf(`umask 077; printf 'aws_access_key_id=%s\naws_secret_access_key=%s\n' >s3.keys`, s3server.AccessKey, s3server.SecretKey))
	return b
}

// replaceKey restarts SeaweedFS, which reads its keys only then.
func (b *bucket) replaceKey(key string) {
	b.store.ok(fmt.Sprintf("sed -i s/%s/%s/ s3/s3.json; systemctl restart s3", b.key, key))
	b.key = key
	b.awaitStart()
}

// awaitStart repeats a start in which SeaweedFS has lost a race. Its master then closes the channel of a client
// that has just reconnected, and spends a whole core on that channel.
func (b *bucket) awaitStart() {
	b.store.await(b.curl("") + " -X PUT || true; " + b.curl("/ready") + ` -X PUT -d yes
		for client in filer s3; do
			if journalctl -u s3 -o cat | grep -o "[+-] client .$client" | tail -n 1 | grep '^-'; then systemctl restart s3; false; fi
		done`)
}

func (b *bucket) curl(path string) string {
	return fmt.Sprintf("curl -sf --aws-sigv4 aws:amz:us-east-1:s3 -u %s:%s -H x-amz-content-sha256:UNSIGNED-PAYLOAD %s/%s%s",
		b.key, s3server.SecretKey, b.endpoint, s3server.Bucket, path)
}

func (b *bucket) flags() string {
	return " --s3-endpoint " + b.endpoint + " --s3-credentials-file s3.keys --passphrase-file backup.pass"
}

// databases reads the row counts of testdata/databases.yaml, and checks that each is whole.
type databases struct{ postgres, sqlite int }

func (h *host) countRows(atLeast databases) (rows databases) {
	h.t.Helper()
	const sums = "select count(*), max(id), (select n from total) from orders"
	for _, db := range []struct {
		command string
		rows    *int
		least   int
	}{
		{"postgres-0 -- psql -Atc '" + sums + " where note = repeat(md5(id::text), 50)'", &rows.postgres, atLeast.postgres},
		{"deployment/sqlite -- sqlite3 -cmd '.timeout 60000' /data/app.db '" + sums + " where (select * from pragma_integrity_check) = char(111, 107)'", &rows.sqlite, atLeast.sqlite},
	} {
		var last, total int
		out := h.ok("sheepctl exec " + db.command)
		if _, err := fmt.Sscanf(out, "%d|%d|%d", db.rows, &last, &total); err != nil || *db.rows != last || last != total || total < db.least {
			h.t.Fatalf("%s: %q (%v), want three equal numbers of at least %d", db.command, out, err, db.least)
		}
	}
	h.t.Logf("rows: %+v, of at least %+v", rows, atLeast)
	return rows
}

// TestRestoreFromTheBucketAlone loses every machine and the laptop's files, and then moves a running database.
//
//gate:release data
func TestRestoreFromTheBucketAlone(t *testing.T) {
	s := newSite(t, "a", "b", "c", "x", "y", "z", "w", "store")
	need(t, "databases.tar")
	laptop, bucket := s.laptop, s.withBucket()
	manifest, err := os.ReadFile("testdata/databases.yaml")
	must(t, err)
	laptop.ok(`cat >cluster.yaml <<END
machines: [a, b, c]
vip: ` + clusterVIP + `
server-settings: {tls-san: api.internal, event-ttl: 2h}
host-settings: {b: {max-pods: 50}}
END
sheepctl cluster up -f cluster.yaml
sheepctl label node b disk=ssd; sheepctl taint node b databases=only:NoSchedule
sheepctl image import --all-nodes /builds/web.tar; sheepctl image import --nodes b,c /builds/databases.tar
sheepctl apply -f - <<'END'
` + string(manifest) + `END
sheepctl create deployment shop --image=test/web:1 --replicas=2; sheepctl expose deployment shop --port=80 --target-port=8080
sheepctl run bare --image=test/web:1; sheepctl access grant colleague
echo ` + clusterVIP + ` shop.internal >>/etc/hosts; sheepctl publish shop shop.internal
sheepctl get secret shop.internal-tls -o jsonpath='{.data.ca\.crt}' | base64 -d >/etc/shop-ca.crt
sheepctl wait pod --all --for=condition=Ready --timeout=3m`)
	const visit = "curl -sf --cacert /etc/shop-ca.crt https://shop.internal"
	// These rows tell the old databases from new ones, whose counts grow too.
	const sqlite, psql = "sheepctl exec deployment/sqlite -- sqlite3 -cmd '.timeout 60000' /data/app.db ", "sheepctl exec postgres-0 -- psql -Atc "
	mark := func(table string) (kept func()) {
		laptop.ok(fmt.Sprintf("%s'create table %s as select 4711'; %s'create table %[2]s as select 4712'", sqlite, table, psql))
		return func() {
			laptop.ok(fmt.Sprintf("%s'select * from %s'; %s'select * from %[2]s'", sqlite, table, psql), "4711", "4712")
		}
	}
	marked := mark("saved")
	rows := laptop.countRows(databases{1, 1})
	laptop.ok("sheepctl backup passphrase backup.pass; sheepctl backup schedule --volumes --to s3://backups/prod"+bucket.flags(), "s3://backups/prod")
	s.awaitBackups(2, 2)

	laptop.fails("sheepctl cluster restore s3://backups/prod x,y,z --yes"+bucket.flags(), "the old server", "still runs", "--rehearse", "No machine was changed")
	for _, name := range []string{"a", "b", "c"} {
		s.hosts[name].powerOff()
		delete(s.hosts, name)
	}
	laptop.ok("rm -r .kube cluster.yaml colleague.kubeconfig")
	laptop.fails(visit + " --max-time 2")
	untouched := bucket.store.unchanged(bucket.curl("") + " | grep -oE '<(Key|ETag|LastModified)>[^<]*'")

	toBucket := replace("https://s3.example.com", bucket.endpoint)
	s.follow("how-to/restore-a-cluster.md#Restore after losing every machine", toBucket, before("confirm-restore", func() {
		laptop.ok(visit, "shop-")
		marked()
		rows = laptop.countRows(rows)
		untouched()
	}))
	if nodes := laptop.ok("sheepctl get nodes -o name"); nodes != "node/x\nnode/y\nnode/z" {
		t.Errorf("the nodes are %q", nodes)
	}
	const role = " -o jsonpath='{.metadata.labels.disk} {.spec.taints[*].key} {.status.capacity.pods}'"
	laptop.ok("sheepctl get node y"+role+"; sheepctl wait pod/bare --for=condition=Ready; sheepctl "+currentServer, "ssd databases 50", "condition met", atVIP)
	s.hosts["z"].ok("cat /etc/shepherd/server.yaml", "event-ttl", "2h", "api.internal", clusterVIP)

	marked, rows = mark("moved"), laptop.countRows(rows)
	s.follow("how-to/move-to-another-machine.md")
	laptop.ok("sheepctl get node w"+role+"; "+visit, "ssd databases 50", "shop-")
	marked()
	laptop.countRows(rows)
	s.hosts["y"].ok("test -s /var/lib/shepherd/local-volumes/pvc-*/pg/PG_VERSION")
}

// awaitBackups waits until that many claims and imported images are in the bucket.
func (s *site) awaitBackups(claims, images int) {
	s.t.Helper()
	s.laptop.await(fmt.Sprintf(`sheepctl get --raw /shepherd/v1/volume-backups >status; sheepctl get --raw /shepherd/v1/imported-images >images; cat status images
		[ $(grep -o '"newest"' status | wc -l) = %d ] && [ $(grep -o '"saved"' images | wc -l) = %d ]`, claims, images))
}
