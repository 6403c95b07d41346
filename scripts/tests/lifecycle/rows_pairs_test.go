package lifecycle

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/shepherd-project/shepherd/api/volume/volumemove"
)

// dataOperation is a script on the laptop. Unless it is global, it runs for each application.
type dataOperation struct {
	name, script string
	global       bool
	// begun succeeds once the operation is in flight. Without it, the operation counts as begun at once.
	begun string
	// restores needs a backup first, and goesBack gives up the rows since a backup.
	restores, goesBack bool
}

var volumeMove = dataOperation{
	name: "volume move", script: moveRows,
	begun: `sheepctl get pv $(` + rowsVolume + `) -o json | grep Stopping`,
}

var backupsAndRestores = []dataOperation{
	{name: "backup now", global: true, script: "sheepctl backup now"},
	{name: "scheduled backup", global: true, script: `trap 'sheepctl backup schedule --interval 6h' EXIT
		sheepctl backup schedule --interval 10s
		saved() { sheepctl backup volumes lone/data-db-0 -o json | grep -c '"snapshot"'; }
		before=$(saved)
		for i in $(seq 60); do [ $(saved) -gt $before ] && exit; sleep 2; done; false`},
	{name: "restore-volume", restores: true, goesBack: true,
		begun: `sheepctl get pvc -n $ns data-db-0 | grep Pending`,
		script: `trap 'sheepctl scale -n $ns statefulset/db --replicas=$replicas' EXIT
		sheepctl scale -n $ns statefulset/db --replicas=0
		sheepctl wait -n $ns --for=delete pod/db-0 --timeout=2m
		uid=$(sheepctl get pvc -n $ns data-db-0 -o jsonpath={.metadata.uid})
		sheepctl backup restore-volume $ns/data-db-0 --replace --uid $uid`},
	{name: "restore-namespace", restores: true,
		begun: `test -e $ns.deleted; sheepctl get pvc -n $ns data-db-0 | grep Bound`,
		script: `trap 'rm -f $ns.deleted' EXIT
		sheepctl delete namespace $ns --timeout=3m; touch $ns.deleted
		sheepctl backup restore-namespace $ns 2>$ns.doubt || {
			cat $ns.doubt # after the first round, earlier claims have had the names
			sheepctl backup restore-namespace $ns --at $(grep -o '20[-0-9]*T[0-9:]*Z' $ns.doubt | sort | tail -1)
		}`},
	{name: "cluster restore", global: true, restores: true,
		begun:  `sheepctl cluster status | grep 'not confirmed'`,
		script: `trap 'sheepctl cluster confirm-restore' EXIT; ` + restoreCluster + "a,b,c"},
}

// TestMovesBesideBackupsAndRestores has the cells of the table of data operations that need restic and SSH.
// TestEveryPairOfDataOperations has the others.
//
//gate:release data
func TestMovesBesideBackupsAndRestores(t *testing.T) {
	l := newRowsLab(newSite(t, "a", "b", "c"), "sheepctl cluster up",
		&rowsApp{namespace: "lone", replicas: 1}, &rowsApp{namespace: "members", replicas: 3})
	for _, other := range backupsAndRestores {
		for _, pair := range [][2]dataOperation{{volumeMove, other}, {other, volumeMove}} {
			t.Run(pair[1].name+" after "+pair[0].name, func(t *testing.T) { l.runPair(t, pair, false) })
			t.Run(pair[1].name+" during "+pair[0].name, func(t *testing.T) { l.runPair(t, pair, true) })
		}
	}
}

// operationRun is an operation in flight. The other fields are valid when done is closed.
type operationRun struct {
	done chan struct{}
	errs []error // by application
}

func (r *operationRun) hasEnded() bool {
	select {
	case <-r.done:
		return true
	default:
		return false
	}
}

// start takes the variables of each application.
func (l *rowsLab) start(t *testing.T, o dataOperation, variables []string) *operationRun {
	r := &operationRun{done: make(chan struct{}), errs: make([]error, len(variables))}
	if o.global {
		variables = variables[:1]
	}
	var running sync.WaitGroup
	for i := range variables {
		running.Go(func() {
			var out string
			out, r.errs[i] = l.laptop.try(variables[i] + o.script)
			t.Logf("%s %s(succeeded: %v)\n%s", o.name, variables[i], r.errs[i] == nil, out)
		})
	}
	go func() {
		running.Wait()
		if o.global {
			r.errs = slices.Repeat(r.errs[:1], len(r.errs))
		}
		close(r.done)
	}()
	return r
}

// holdPods decides whether pods may stop.
func (l *rowsLab) holdPods(hold bool) {
	for _, h := range l.hosts {
		for _, app := range l.apps {
			dir := "/var/lib/acks/" + app.namespace
			h.ok(fmt.Sprintf("mkdir -p %s; cd %[1]s; if %v; then touch hold; else rm -f hold; fi", dir, hold))
		}
	}
}

// overlapTime is how long a move is kept in its last phase for the second operation.
const overlapTime = 8 * time.Second

func (l *rowsLab) runPair(t *testing.T, pair [2]dataOperation, overlap bool) {
	began := time.Now()
	if pair[0].restores || pair[1].restores {
		l.laptop.ok(saveCluster)
	}
	var variables, targets []string
	for _, app := range l.apps { // a node receives one move at a time
		taken := append([]string{l.nodeOf(app)}, targets...)
		free := slices.DeleteFunc([]string{"a", "b", "c"}, func(node string) bool { return slices.Contains(taken, node) })
		targets = append(targets, free[0])
		variables = append(variables, "target="+free[0]+" "+app.variables())
	}
	movesFirst := pair[0].name == volumeMove.name
	l.holdPods(overlap && movesFirst)
	first := l.start(t, pair[0], variables)
	if !overlap {
		<-first.done
	}
	for _, own := range variables {
		await(l.t, func() error {
			if _, err := l.laptop.try(own + pair[0].begun); !first.hasEnded() {
				return err
			}
			return nil
		})
	}
	second := l.start(t, pair[1], variables)
	select {
	case <-second.done:
	case <-time.After(overlapTime):
	}
	l.holdPods(false)
	<-first.done
	<-second.done

	move, other := first, second
	if !movesFirst {
		move, other = second, first
	}
	defer func() {
		if exists(l.hosts["a"].path("/var/lib/shepherd/restore-in-progress")) { // it has waited for a choice
			l.laptop.ok(restoreCluster + "a,b,c")
		}
	}()
	for i, app := range l.apps {
		var wrong []string
		if err := errors.Join(first.errs[i], second.errs[i]); err != nil && !overlap {
			wrong = append(wrong, "a command has failed without an overlap")
		}
		v, err := l.volumeOf(app, "db-0")
		must(l.t, err)
		if volumemove.WaitOf(v).Has(volumemove.WaitChoice) {
			if other.errs[i] == nil {
				wrong = append(wrong, "the restore has succeeded, but the pod waits")
			}
			l.followAdvice(app)
		}
		givenUpTo := began
		if (pair[0].goesBack || pair[1].goesBack) && other.errs[i] == nil {
			givenUpTo = time.Now()
		}
		wrong = append(wrong, l.audit(app, began, givenUpTo)...)
		if node := l.nodeOf(app); move.errs[i] == nil && node != targets[i] {
			wrong = append(wrong, "the move has succeeded, but the claim is on node "+node)
		}
		if len(wrong) > 0 {
			t.Errorf("wrong cell for %s: %s", app.namespace, strings.Join(wrong, "; "))
		}
	}
}
