package e2e

import (
	"context"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// onSmallDisk returns a cluster whose only worker has its data directory on a disk of 1 GiB, without a reserve for root.
func onSmallDisk(t *testing.T) *testCluster {
	testenv.Long(t)
	testenv.Program(t, "mkfs.ext4")
	c := ownCluster(t, 1)
	noError(t, c.workers[0].PowerOff())
	noError(t, powerOnWith(c.workers[0], "truncate -s 1G disk.img; mkfs.ext4 -q -m 0 -d data disk.img; mount -o loop disk.img data; chmod 700 data"))
	return c
}

const leave20MiB = "fallocate -l $(($(df -m --output=avail data | tail -1) - 20))M data/filler"

func (d ledgerApp) volume() string {
	d.t.Helper()
	return d.expect(0, "get pvc data-db-0 -o jsonpath={.spec.volumeName}")
}

// typeCommand runs the first command line in a message that begins with these words.
func (s *shop) typeCommand(message, words string) string {
	s.t.Helper()
	command := regexp.MustCompile("`(sheepctl " + words + "[^`]*)`").FindStringSubmatch(message)
	if command == nil {
		s.t.Fatalf("want `sheepctl %s` in\n%s", words, message)
	}
	out, err := s.shell(command[1])
	s.t.Logf("%s\n%s", command[1], out)
	if err != nil && strings.Contains(out, "try again in 30 s") {
		s.c.await(s.t, time.Minute, "the leader's next figures admit the command", func(context.Context) error {
			_, err = s.shell(command[1])
			return err
		})
	}
	noError(s.t, err)
	return out
}

func (s *shop) awaitErasure(volume string) {
	s.t.Helper()
	s.await("get pv "+volume, "not found")
	onWorker(s.t, s.c.workers[0], "test ! -e data/local-volumes/"+volume)
}

// TestDeletedDataComesBack follows what the commands print after each kind of mistake. No volume has a backup.
//
//gate:release data
func TestDeletedDataComesBack(t *testing.T) {
	c := onSmallDisk(t)
	t.Run("namespace", func(t *testing.T) {
		d := newLedgerApp(t, c, "manifests")
		d.write("rows")
		notice := d.expect(0, "delete namespace manifests", "is kept for 7 days")
		d.await("get pv", "ClaimDeleted")
		d.typeCommand(d.typeCommand(notice, "describe pv"), "patch pv")
		d.expect(0, "create namespace manifests")
		d.apply(t, ledgerSet)
		d.want("rows")
	})
	t.Run("namespace with a backup of its objects", func(t *testing.T) {
		d := newLedgerApp(t, c, "objects")
		d.write("older")
		d.expect(0, "backup now")
		d.write("newest")
		d.expect(0, "delete namespace objects")
		d.expect(0, d.restore, "with the present data of its volume", "Namespace objects is restored")
		d.want("newest")
	})
	t.Run("claim that a set has created again", func(t *testing.T) {
		d := newLedgerApp(t, c, "replaced")
		d.write("rows")
		d.expect(0, "delete pvc data-db-0 --wait=false", "is erased after 7 days")
		d.expect(0, "delete pod db-0")
		d.write("blank")
		blank := d.volume()
		d.await("describe pvc data-db-0", "EarlierDataKept")
		d.typeCommand(d.expect(0, "describe pvc data-db-0"), "patch pv")
		d.expect(0, "scale statefulset db --replicas=0")
		d.await("get pods", "No resources")
		notice := d.expect(0, "delete pvc data-db-0")
		d.expect(0, "scale statefulset db --replicas=1")
		d.want("rows")
		d.typeCommand(notice, "delete pv")
		d.awaitErasure(blank)
	})
	t.Run("empty", func(t *testing.T) {
		d := newLedgerApp(t, c, "empty")
		d.awaitPod()
		volume := d.volume()
		d.expect(0, "delete statefulset/db pvc/data-db-0")
		d.awaitErasure(volume)
	})
}

// TestOtherFilesCostTheOldestVolume fills a disk with files that the agent does not know.
//
//gate:release data
func TestOtherFilesCostTheOldestVolume(t *testing.T) {
	c := onSmallDisk(t)
	w := c.workers[0]
	var deleted []string
	for _, name := range []string{"older", "newer"} {
		d := newLedgerApp(t, c, name)
		d.write("rows")
		deleted = append(deleted, d.volume())
		onWorker(t, w, "fallocate -l 200M data/local-volumes/"+d.volume()+"/table")
		d.expect(0, "delete statefulset/db pvc/data-db-0")
		d.await("get pv "+deleted[len(deleted)-1], "ClaimDeleted")
	}
	db := newLedgerApp(t, c, "neighbour")
	db.write("before")
	pod := db.expect(0, "get pod db-0 -o jsonpath={.metadata.uid}")

	onWorker(t, w, leave20MiB)
	db.awaitErasure(deleted[0])
	db.await("get events -n default --field-selector reason=DeletedVolumeErased", "older/data-db-0")
	db.expect(0, "get pv "+deleted[1], "Released")
	db.write("after")
	db.expect(0, "get pod db-0 -o jsonpath={.metadata.uid}", pod)
}
