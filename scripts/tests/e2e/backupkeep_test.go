package e2e

import (
	"encoding/json"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/shepherd-project/shepherd/api/volume/volumebackup"
	"github.com/shepherd-project/shepherd/scripts/daemons"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// backupStamp is the time in the name of a backup, and of an entry in the catalog of volumes.
const backupStamp = "20060102T150405Z"

func TestBurstLeavesTheDailyBackupOfAVolume(t *testing.T) {
	testenv.Long(t)
	testenv.Program(t, "restic")
	c := ownCluster(t, 1)
	p, target := space(t, c, "shop", dataClaim+claimPod("db")), filepath.Join(c.dir, "target")
	noError(t, os.Mkdir(target, 0o700))
	list := func() (backups []volumebackup.Backup) {
		noError(t, json.Unmarshal([]byte(p.run(t, "backup", "volumes", "data", "-o", "json")), &backups))
		return backups
	}
	p.run(t, "backup", "passphrase", "-")
	p.run(t, "backup", "schedule", "--keep", "1,3d", "--to", target)
	first := list()[0]
	entries, err := filepath.Glob(filepath.Join(target, "volumes/catalog/*/shop/data/*"+first.Snapshot+"*"))
	noError(t, err)
	backdated := strings.Replace(entries[0], first.Time.Format(backupStamp), first.Time.AddDate(0, 0, -2).Format(backupStamp), 1)
	noError(t, os.Rename(entries[0], backdated))

	p.run(t, "backup", "now")
	second := list()[0]
	p.run(t, "backup", "now")
	left := list()
	want := 2
	if left[0].Time.Day() != second.Time.Day() {
		want++ // midnight has passed
	}
	if len(left) != want || left[want-1].Snapshot != first.Snapshot {
		t.Fatalf("want the newest backup of each day: %+v", left)
	}
}

// TestLastReleaseRemovesNoDailyBackup changes the periods through a server of each release, while the other
// release leads. Then it gives the schedule to the last release, and takes it back.
//
//gate:release data: it builds that release
func TestLastReleaseRemovesNoDailyBackup(t *testing.T) {
	earlier := lastReleaseDir(t)
	c := ownCluster(t, 0)
	p, target := c.sheepctl(t), filepath.Join(c.dir, "target")
	noError(t, os.Mkdir(target, 0o700))
	p.run(t, "backup", "passphrase", "-")
	p.run(t, "backup", "schedule", "--keep", "2,14d", "--to", target)

	var dailies []string
	for _, dir := range []string{target, filepath.Join(c.servers[1].Data(), "backups")} {
		files, err := filepath.Glob(dir + "/*.backup")
		noError(t, err)
		content, err := os.ReadFile(files[0])
		noError(t, err)
		for day := 1; day <= 10; day++ {
			made := time.Now().UTC().AddDate(0, 0, -day).Format(backupStamp)
			daily := regexp.MustCompile(`\d{8}T\d{6}Z`).ReplaceAllString(files[0], made)
			noError(t, os.WriteFile(daily, content, 0o600))
			dailies = append(dailies, daily)
		}
	}
	install := func(dir string, servers ...*daemons.Host) {
		for _, s := range servers {
			noError(t, s.Daemon.Kill())
			s.Daemon.Path = filepath.Join(dir, "shepherd")
			noError(t, s.Daemon.Start())
			noError(t, c.serversHealthy())
		}
	}
	backUp := func(p *clientProgram, keep string) {
		t.Helper()
		for range 3 {
			p.run(t, "backup", "now")
		}
		c.awaitOutput(t, p, "backup schedule", "every 6h, keep "+keep+"\n")
		for _, daily := range dailies {
			_, err := os.Stat(daily)
			noError(t, err)
		}
	}

	install(earlier, c.servers[1])
	if c.leader(t) != c.servers[1] {
		p.run(t, "cluster", "transfer", c.servers[1].Name)
	}
	p.run(t, "backup", "schedule", "--keep", "2,15d", "--server", "https://"+c.servers[0].IP+":"+port)
	backUp(p, "2,15d")
	p.run(t, "cluster", "transfer", c.servers[0].Name)
	p.run(t, "backup", "schedule", "--keep", "2,14d", "--server", "https://"+c.servers[1].IP+":"+port)

	install(earlier, c.servers[0], c.servers[2])
	old := c.sheepctl(t)
	old.path = filepath.Join(earlier, "sheepctl")
	backUp(old, "2,14d")

	install(binDir, c.servers...)
	backUp(p, "2,14d")
}
