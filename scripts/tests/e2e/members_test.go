package e2e

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/shepherd-project/shepherd/scripts/daemons"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// backUpTogether makes a backup under writes, which must show one instant.
func (l *memberLab) backUpTogether(t *testing.T) {
	t.Helper()
	l.await(t, time.Minute, "all nodes", l.nodesInService)
	stop := l.write(t)
	out := l.p.run(t, "backup", "now")
	stop()
	if !l.isOneInstant(t) || strings.Contains(out, "apart") {
		t.Fatalf("the members were saved apart:\n%s", out)
	}
}

// backUpWithFault causes a fault while the last member is paused. mend follows when the command has ended.
func (l *memberLab) backUpWithFault(t *testing.T, fault, mend func(victim *daemons.Host)) {
	victim, path := l.member(t, memberCount-1)
	paused, caused := make(chan struct{}), make(chan struct{})
	once := sync.OnceFunc(func() {
		close(paused)
		<-caused
	})
	release := holdOpens(t, path, func() {
		if frozen, _, err := frozenProcesses(victim); err == nil && frozen > 0 {
			once()
		}
	})
	goOn := sync.OnceFunc(func() { close(caused) })
	defer goOn()
	stop := l.write(t)
	command := l.p.start(t, "backup", "now")
	select {
	case <-paused:
	case <-command.done:
		t.Fatal("the backup has ended without a pause")
	}
	fault(victim)
	goOn()
	release()
	l.awaitThaw(t, slices.DeleteFunc(slices.Clone(l.workers), func(w *daemons.Host) bool { return w == victim })...)
	mend(victim)
	<-command.done
	stop()
	l.awaitThaw(t, l.workers...)
	t.Log("one instant:", l.isOneInstant(t))
	l.backUpTogether(t)
}

// TestMembersAreSavedAtOneInstant loses the leader, an agent and a machine during the pause, and moves a member.
//
//gate:release data
func TestMembersAreSavedAtOneInstant(t *testing.T) {
	testenv.Long(t)
	l := newMemberLab(t, memberCount+1, [...]int64{1, 1, 1})
	l.backUpTogether(t)

	t.Run("leader", func(t *testing.T) {
		leader := l.leader(t)
		l.backUpWithFault(t,
			func(*daemons.Host) { noError(t, leader.Daemon.Kill()) },
			func(*daemons.Host) { noError(t, leader.Daemon.Start()) })
	})
	t.Run("agent", func(t *testing.T) {
		l.backUpWithFault(t, func(w *daemons.Host) { noError(t, w.Daemon.Kill()) }, func(w *daemons.Host) {
			l.awaitThaw(t, w)
			noError(t, w.Daemon.Start())
		})
	})
	t.Run("machine", func(t *testing.T) {
		l.backUpWithFault(t, func(w *daemons.Host) { noError(t, w.PowerOff()) }, func(w *daemons.Host) {
			// The others finish without the machine, which makes its backup alone when it is back.
			awaitOutput(t, l.p, "backup volumes", `data-db-0 .* (ok|saved apart)\n.*data-db-1 .* (ok|saved apart)\n`)
			noError(t, powerOn(w))
			awaitOutput(t, l.p, "backup volumes", "members of statefulset/default/db were saved apart")
		})
	})

	var used []*daemons.Host
	for i := range memberCount {
		w, _ := l.member(t, i)
		used = append(used, w)
	}
	spare := l.workers[slices.IndexFunc(l.workers, func(w *daemons.Host) bool { return !slices.Contains(used, w) })]
	t.Run("move", func(t *testing.T) {
		before := l.newest(t)[0]
		l.p.run(t, "volume", "move", "data-db-0", spare.Name)
		l.backUpTogether(t)
		if after := l.newest(t)[0]; after.Repository != before.Repository || after.Snapshot == before.Snapshot {
			t.Errorf("the backup after the move is %+v, and the one before %+v", after, before)
		}
	})
}

// BenchmarkMemberStall measures the longest stall of a client during a backup, in turns with the last release.
// The client needs all three members for each write, so it feels each pause in full.
func BenchmarkMemberStall(b *testing.B) {
	needLab(b)
	programs := map[string]string{"last": lastReleaseDir(b), "now": binDir}
	defer func() { binDir = programs["now"] }()
	names := []string{"last", "now"}
	// The nodes share the machine's cores, which only the last case needs three times over.
	for _, sizes := range [][memberCount]int64{{16, 16, 16}, {16, 160, 16}, {160, 160, 160}} {
		b.Run(fmt.Sprintf("%d+%d+%dMiB", sizes[0], sizes[1], sizes[2]), func(b *testing.B) {
			labs, stalls := map[string]*memberLab{}, map[string][]time.Duration{}
			for _, name := range names {
				binDir = programs[name]
				labs[name] = newMemberLab(b, memberCount, sizes)
			}
			for b.Loop() {
				for _, name := range names {
					stop := labs[name].write(b)
					out := labs[name].p.run(b, "backup", "now")
					stalls[name] = append(stalls[name], stop())
					if strings.Contains(out, "apart") {
						b.Fatal(out)
					}
				}
			}
			for _, name := range names {
				slices.Sort(stalls[name])
				b.Log(name, stalls[name])
				b.ReportMetric(float64(stalls[name][len(stalls[name])/2].Milliseconds()), name+"-ms")
			}
			b.ReportMetric(0, "ns/op")
		})
	}
}
