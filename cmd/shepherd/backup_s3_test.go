package main

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/shepherd-project/shepherd/scripts/s3server"
)

// TestBackupsToS3 uses a real S3 server that is slow, hangs, is full and is down, and then
// restores the cluster with nothing but the bucket and the passphrase.
func TestBackupsToS3(t *testing.T) {
	needMounts(t)
	u, dir, volumes := newBackupUser(t), t.TempDir(), t.TempDir()
	mountFor(t, "tmpfs", volumes, "tmpfs", 0, "size=256m")
	s3 := s3server.Start(t, volumes)
	a := newServer(t, "a").run(t, "--bootstrap")
	a.awaitReady()
	id := a.awaitBackups("the first backup").ClusterID
	last := a.writeSecrets(1, 5)

	pass, url := " --passphrase-file "+dir+"/pass", "s3://"+s3server.Bucket+"/prod"
	endpoint, ca, keys := " --s3-endpoint "+s3.Endpoint, " --s3-ca-file "+s3.CAFile, " --s3-credentials-file "+s3.CredentialsFile
	u.fails(a, "backup schedule --to "+url+endpoint+ca+keys, "unchanged", "sheepctl backup passphrase FILE")
	u.ok(a, "backup passphrase "+dir+"/pass")
	noError(t, os.WriteFile(dir+"/wrong", []byte("aws_access_key_id="+s3server.AccessKey+"\naws_secret_access_key=wrong\n"), 0o600))
	for flags, message := range map[string]string{
		url + endpoint + keys + pass: "give its CA with --s3-ca-file",
		url + endpoint + ca + pass + " --s3-credentials-file " + dir + "/wrong": "check the secret key",
		"s3://absent" + endpoint + ca + keys + pass:                             "create the bucket",
	} {
		u.fails(a, "backup schedule --to "+flags, "unchanged", message)
	}

	foreign := []string{"prod/notes.txt", "prod/old/shepherd-" + id + "-20200101T000000Z-1.backup", "prod/shepherd-" + id + "-20200101T000000Z-1.backup", "production/x"}
	for _, key := range foreign {
		s3.Put(key, "no backup")
	}
	ours := func() []string {
		return slices.DeleteFunc(s3.Keys("prod"), func(key string) bool { return slices.Contains(foreign, key) })
	}
	u.ok(a, "backup schedule --keep 2 --volumes=false --to "+url+endpoint+ca+keys, "Target:    "+url)
	if got := ours(); len(got) != 1 || !strings.Contains(s3.Get(got[0]), `"kdf":"scrypt"`) || strings.Contains(s3.Get(got[0]), "PRIVATE KEY") {
		t.Fatalf("want one encrypted backup: %v", got)
	}
	if out := u.ok(a, "backup schedule -o json") + a.out.String(); strings.Contains(out, s3server.SecretKey) {
		t.Error("the secret key is in the report or the log")
	}

	// A new server needs no settings to go on as leader.
	b := newServer(t, "b").joinVia(t, a)
	a.awaitVoters(2)
	u.ok(a, "cluster transfer b")
	s3.Pause.Store(int64(30 * time.Millisecond))
	u.ok(a, "backup now", "saved on "+url)
	s3.Pause.Store(0)

	secrets := 5
	outage := func(what, message string, begin, end func()) {
		t.Helper()
		before := ours()
		begin()
		u.fails(a, "backup now", "saved on a:", "saved on b:", "no backup was saved on "+url, message)
		secrets++
		last = a.writeSecrets(secrets, secrets)
		if what == "full" && !slices.Equal(ours(), before) {
			t.Errorf("of %v, a full server has %v", before, ours())
		}
		u.wantFinding(a, "failed", "backups to "+url+" fail")
		u.ok(a, "cluster status", "Warning: backups to "+url+" fail")
		if failing := b.metric(`shepherd_backup_target_failing{kind="s3"}`); failing != 1 {
			t.Errorf("%s: the metric is %v", what, failing)
		}
		end()
		a.awaitBackups("backups resume after: " + what)
		if after := ours(); len(after) != 2 || slices.Equal(after, before) || b.metric(`shepherd_backup_target_failing{kind="s3"}`) != 0 {
			t.Fatalf("after %s: %v, before: %v", what, after, before)
		}
	}
	outage("down", "cannot list", func() { noError(t, s3.Daemon.Kill()) }, s3.Resume)
	outage("hangs", "does not respond", func() { noError(t, s3.Daemon.Signal(syscall.SIGSTOP)) }, func() { noError(t, s3.Daemon.Signal(syscall.SIGCONT)) })
	outage("full", "cannot write", func() {
		var fs syscall.Statfs_t
		noError(t, syscall.Statfs(volumes, &fs))
		resize(t, volumes, fmt.Sprint("nr_blocks=", fs.Blocks-fs.Bfree))
	}, func() { resize(t, volumes, "size=256m") })
	u.ok(a, "backup now")
	u.ok(a, "backup verify", url+"/shepherd-", "The backup can be restored.")
	for _, key := range foreign {
		if got := s3.Get(key); got != "no backup" {
			t.Errorf("%s: %q", key, got)
		}
	}
	u.fails(a, "backup verify s3://"+s3server.Bucket+"/"+foreign[2], "corrupt")

	a.kill()
	b.kill()
	n, original := newServer(t, "n"), ours()
	u.ok(n, "backup list "+url+endpoint+ca+keys, "shepherd-"+id)
	u.ok(n, "backup restore "+url+endpoint+ca+keys+pass+" --name n --data-dir "+n.dir)
	n.run(t).awaitReady()
	n.checkEpoch(secrets, last)
	u.wantPaused(n, url)
	if got := ours(); !slices.Equal(got, original) {
		t.Errorf("the unconfirmed cluster has changed %v to %v", original, got)
	}
	u.ok(n, "cluster confirm-restore", "the cluster is confirmed")
	n.awaitBackups("backups of the restored cluster")
	if got := ours(); len(got) != 3 {
		t.Errorf("the restored cluster must add one backup, and leave those of its original: %v", got)
	}
}
