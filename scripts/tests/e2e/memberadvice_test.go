package e2e

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/shepherd-project/shepherd/scripts/daemons"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// TestAdviceForMembers follows each printed command as it is.
//
//gate:release data
func TestAdviceForMembers(t *testing.T) {
	testenv.Long(t)
	testenv.Program(t, "restic")
	c := ownCluster(t, 3)
	target, pass := filepath.Join(c.dir, "target"), filepath.Join(c.dir, "pass")
	if err := os.Mkdir(target, 0o700); err != nil {
		t.Fatal(err)
	}
	c.sheepctl(t).run(t, "backup", "passphrase", pass)
	c.sheepctl(t).run(t, "backup", "schedule", "--volumes", "--to", target, "--passphrase-file", pass)
	nodes := strings.Fields(c.sheepctl(t).run(t, "get", "nodes", "-o", "jsonpath={.items[*].metadata.name}"))
	c.sheepctl(t).run(t, "cordon", nodes[2])
	d := newLedgerApp(t, c, "advice")
	scale := func(n int) {
		d.expect(0, fmt.Sprint("scale statefulset db --replicas=", n))
		d.await("get statefulset db", fmt.Sprintf("%d/%[1]d", n))
	}
	follow := func(out, command string) { d.expect(0, d.advice(out, "`sheepctl ("+command+"[^`]*)`")) }
	doctor := func(part string) string {
		d.await("doctor -o json", part)
		out, _ := d.try(t, "", "doctor", "-o", "json")
		return out
	}
	save := func(rows string) {
		for i := range 3 {
			d.expect(0, fmt.Sprintf("exec db-%d -- /tools write /data/file %s", i, rows))
		}
		d.expect(0, "backup now")
	}

	scale(3)
	out := doctor("2 of its 3 members are bound to node")
	follow(out, "uncordon")
	follow(out, "volume move")
	doctor("no workload has all of several replicas on one node")
	scale(3)

	save("together")
	c.await(t, 5*time.Minute, "a backup of one instant", func(context.Context) error { // a starved node can be late
		if !strings.Contains(d.expect(0, "backup volumes"), "saved apart") {
			return nil
		}
		d.expect(0, "backup now")
		return errors.New("the members were saved apart")
	})
	d.expect(0, "annotate pvc data-db-0 shepherd.io/backup-together=false")
	save("apart")
	d.erase("namespace advice")
	out = d.expect(1, d.restore, "were saved")
	d.expect(0, d.restore+" --dry-run "+d.advice(out, `newest ones anyway, give (--at \S+)`), "were saved")
	d.expect(0, d.restore+" "+d.advice(out, `last common instant, give (--at \S+)`), "Namespace advice is restored")
	d.want("together")

	// lose deletes the last member's claim, and returns the advice of a restore.
	lose := func() string {
		scale(2)
		d.erase("pvc data-db-2")
		return d.expect(1, d.restore, "keep newer data than its backup")
	}
	wantLast := func(code int, text string) {
		scale(3)
		d.expect(code, "exec db-2 -- /tools show /data/file", text)
	}
	save("rows")
	for _, choice := range []struct {
		command string
		code    int
		text    string
	}{{"backup restore-volume", 0, "rows"}, {"volume accept", 1, "no such file"}} {
		out := lose()
		d.await("get pvc data-db-2", "Bound")
		d.await("get pv -o yaml", "volume-state: Missing")
		follow(out, choice.command)
		wantLast(choice.code, choice.text)
	}

	// Without its node, the member's claim gets no volume.
	save("later")
	home := d.expect(0, "get pod db-2 -o jsonpath={.spec.nodeName}")
	scale(2)
	last := c.workers[slices.IndexFunc(c.workers, func(w *daemons.Host) bool { return w.Name == home })]
	if err := last.PowerOff(); err != nil {
		t.Fatal(err)
	}
	d.expect(0, "delete node "+home)
	follow(lose(), "backup restore-volume")
	wantLast(0, "later")
	out = lose()
	d.expect(0, "scale statefulset db --replicas=3")
	d.await("get pod db-2", "Pending")
	follow(out, "delete pvc")
	follow(out, "delete pod")
	wantLast(1, "no such file")
}
