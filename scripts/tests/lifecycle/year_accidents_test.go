package lifecycle

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/scripts/tests/lifecycle/internal/year"
)

var accidents = []action{
	{year.Kind{Name: "bad-release", Accident: true}, (*team).releaseBadly},
	{year.Kind{Name: "deleted-claim", Accident: true}, (*team).deleteClaim},
	{year.Kind{Name: "deleted-namespace", Accident: true}, (*team).deleteNamespace},
	{year.Kind{Name: "full-disk", Accident: true}, (*team).fillDisk},
	{year.Kind{Name: "crashed", Accident: true}, (*team).crashMachine},
	{year.Kind{Name: "lost", Accident: true}, (*team).loseMachine},
	{year.Kind{Name: "frozen", Accident: true}, (*team).freezeMachine},
	{year.Kind{Name: "snapshot", Accident: true}, (*team).restoreSnapshot},
	{year.Kind{Name: "power-cut", Accident: true}, (*team).cutPower},
	{year.Kind{Name: "s3-down", Accident: true}, (*team).stopS3},
}

// happen records an accident. Its end is the next return to health.
func (y *team) happen(a year.Accident) {
	a.Start = time.Now()
	y.log.update(func(r *year.Record) { r.Accidents = append(r.Accidents, a) })
}

// rollBack gives up the rows that were acknowledged since a backup.
func (y *team) rollBack(backup time.Time) {
	y.log.update(func(r *year.Record) { r.Rollbacks = append(r.Rollbacks, year.Span{Start: backup, End: time.Now()}) })
}

// hit draws the victim of an accident. Its repair needs a finding about the machine whose remedy has the advice.
func (y *team) hit(advice string, fix func(*member)) *member {
	m := y.pick(anyMember)
	m.damaged = true
	y.happen(year.Accident{Machine: m.Name})
	y.damage = append(y.damage, damage{about: "/" + m.Name + "$", advice: advice, fix: func(string) error {
		m.damaged = false
		fix(m)
		return nil
	}})
	return m
}

// releaseBadly deploys a program that exits, or one that is ready and fails every request.
func (y *team) releaseBadly() {
	app := y.oneOf("blog", "portal", "vault")
	y.happen(year.Accident{Apps: []string{app}})
	y.must(`sheepctl patch deployment %s -p '{"spec":{"template":{"spec":{"containers":[{"name":"web","args":[%q,"%d"]}]}}}}'`,
		app, y.oneOf("-addr=none", "-fault=fail"), y.nextSerial())
	y.damage = append(y.damage, damage{about: "/" + app, advice: "sheepctl rollout undo", fix: y.typeAdvice})
}

func (y *team) deleteClaim() {
	y.happen(year.Accident{Apps: []string{"ledger"}})
	y.must("sheepctl -n shop delete pvc ledger --wait=false --ignore-not-found")
	y.must("sheepctl -n shop delete pod -l app=ledger --wait=false")
}

// deleteNamespace takes its remedy from the manual. To the cluster, a deletion is a request like any other.
func (y *team) deleteNamespace() {
	y.happen(year.Accident{Apps: []string{"shop", "ledger"}, Deleted: true})
	y.must("sheepctl delete namespace shop --wait=false")
	y.damage = append(y.damage, damage{fix: func(string) error {
		return y.typeAdvice("sheepctl backup restore-namespace shop")
	}})
}

func (y *team) fillDisk() {
	m := y.hit("files on that file system", func(m *member) { y.on(m.host, "rm /var/lib/dump") })
	// Allocating is much faster than writing, but leaves some blocks.
	dump, err := os.Create(m.path("/var/lib/dump"))
	must(y.t, err)
	defer dump.Close()
	if err := unix.Fallocate(int(dump.Fd()), 0, 0, 1<<40); !errors.Is(err, unix.ENOSPC) {
		y.t.Fatalf("the disk of %s is not full: %v", m.Name, err)
	}
	y.on(m.host, "! cat /dev/zero >>/var/lib/dump")
}

func (y *team) crashMachine() { y.switchOff(y.hit("power", y.switchOn)) }

func (y *team) freezeMachine() {
	y.setFrozen(y.hit("power", func(m *member) { y.setFrozen(m, false) }), true)
}

func (y *team) loseMachine() {
	m := y.pick(anyMember)
	m.damaged = true
	y.happen(year.Accident{Machine: m.Name})
	y.switchOff(m)
	successor := y.buyMachine()
	replace := "sheepctl cluster replace " + m.Name
	y.damage = append(y.damage, damage{about: "/" + m.Name + "$", advice: replace, fix: func(string) error {
		err := y.typeAdvice(fmt.Sprint(replace, " ", successor.Name, " --yes"))
		if err == nil {
			y.succeed(m, successor)
		}
		return err
	}})
}

// restoreSnapshot prefers a snapshot of an earlier step, which may have other programs, settings and credentials.
func (y *team) restoreSnapshot() {
	m := y.pick(func(m *member) bool { return m.snapshot != nil })
	if m == nil {
		m = y.pick(anyMember)
	}
	y.happen(year.Accident{Machine: m.Name})
	if m.snapshot == nil {
		y.switchOff(m)
		y.switchOn(m)
		y.pause(10 * time.Second)
	}
	y.switchOff(m)
	y.note("give %s the disk of its snapshot", m.Name)
	must(y.t, os.Rename(m.disk+"/snapshot", m.disk+"/disk"))
	if m.database && m.snapshot.taken.After(y.lastRestore) { // otherwise the snapshot lacks today's volume
		y.rollBack(m.snapshot.taken)
	}
	y.gaveUpRows = y.gaveUpRows || m.database
	m.settings = m.snapshot.settings
	m.snapshot = nil
	y.powerOn(m)
}

func (y *team) cutPower() {
	running := slices.DeleteFunc(slices.Clone(y.members), func(m *member) bool { return m.off || m.frozen })
	y.random.Shuffle(len(running), func(i, j int) { running[i], running[j] = running[j], running[i] })
	for _, m := range running {
		y.happen(year.Accident{Machine: m.Name})
		must(y.t, m.Unplug()) // all at once, because switching off takes a moment
	}
	for _, m := range running {
		y.switchOff(m)
	}
	for _, m := range running {
		y.pause(y.upTo(3 * time.Second))
		y.powerOn(m)
	}
}

// stopS3 asks for a backup, in place of the one that the schedule would make hours later.
func (y *team) stopS3() {
	store := y.bucket.store
	y.happen(year.Accident{})
	y.note("unplug the S3 server")
	must(y.t, store.Unplug())
	y.must("! timeout -s INT 20 sheepctl backup now")
	y.damage = append(y.damage, damage{about: "backup ", advice: "backup", fix: func(string) error {
		y.note("plug the S3 server in")
		return store.Plug()
	}})
}
