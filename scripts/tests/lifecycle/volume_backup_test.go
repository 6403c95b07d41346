package lifecycle

import "testing"

// TestVolumeBackupOfSQLite restores a database over a later state that is only in its write-ahead log.
func TestVolumeBackupOfSQLite(t *testing.T) {
	s := newSite(t, "b")
	need(t, "restic", "sqlite")
	laptop, b := s.laptop, s.hosts["b"]
	b.ok("ln -s /builds/restic /usr/bin/")
	laptop.ok("sheepctl cluster up b")
	laptop.runPod("idle", b) // imports the image
	laptop.ok("sheepctl apply -f - <<'EOF'\n" + claimData + "---\n" + deploymentDB + "EOF\nsheepctl wait deployment/db --for=condition=Available --timeout=3m")
	const (
		inVolume = "cd /var/lib/shepherd/local-volumes/*; "
		sqlite   = inVolume + "LD_LIBRARY_PATH=/builds/sqlite/lib /builds/sqlite/sqlite3 app.db "
		// As a killed application does, it leaves its log behind.
		crashing = sqlite + "'.dbconfig no_ckpt_on_close on' "
	)
	want := func(command, want string) {
		t.Helper()
		if got := b.ok(command); got != want {
			t.Fatalf("%s: %q, want %q", command, got, want)
		}
	}
	b.ok(sqlite + "'pragma journal_mode=wal; create table t as select value from generate_series(1, 1000)'; touch .hidden")
	s.follow("how-to/back-up-volumes-by-hand.md", replace("image: busybox", "image: test/web:1"), before("on-volume.sh restore.sh", func() {
		b.ok(crashing + "'delete from t'; test -s app.db-wal; mkdir .later; touch .later/file")
	}))
	want(inVolume+"ls -A", ".hidden\napp.db")
	want(sqlite+"'pragma integrity_check; select count(*) from t'", "ok\n1000")
	b.ok("restic -r /mnt/backup -p /etc/restic.password ls latest --tag data-replaced", "/.later/file", "/app.db-wal")

	// The largest pack of the repository is the only one with this file.
	b.ok(inVolume + "head -c 200000 /dev/urandom >random")
	laptop.ok("sh on-volume.sh backup.sh")
	b.ok("dd if=/dev/zero of=$(ls -S /mnt/backup/data/*/* | head -1) bs=1000 seek=100 count=1 conv=notrunc")
	b.ok(crashing + "'insert into t values (0)'")
	files := b.unchanged(inVolume + "ls -A; sha256sum *")
	laptop.fails("sh on-volume.sh restore.sh", "verification failed", "db may be stopped", "--replicas 1")
	files()
	want(sqlite+"'select count(*) from t'", "1001")
}
