//go:build linux

package outages

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/shepherd-project/shepherd/api/volume/replica"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

var (
	sequences     = flag.Int("sequences", 50, "how many sequences of data operations to generate")
	firstSequence = flag.Int("first-sequence", 1, "the seed of the first one")
)

// TestSequencesOfDataOperations runs three to six operations on a lone database, and knows which copy has which rows.
// After each operation:
//
//  1. the pod has the newest data that exists, unless an operator has chosen other data, or it is on a machine that
//     is away;
//  2. or else the pod waits, the command fails, and the printed advice leads to that data;
//  3. a finding names newer data as soon as its machine is back, and no finding doubts an operator's choice.
//
//gate:release data
func TestSequencesOfDataOperations(t *testing.T) {
	testenv.Long(t)
	testenv.Root(t)
	var total tally
	for seed := *firstSequence; seed < *firstSequence+*sequences; seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			random := rand.New(rand.NewPCG(uint64(seed), 0))
			class := []string{"local", "local", "local", replica.Class}[random.IntN(4)]
			var names []string
			for range 2 + random.IntN(4) {
				names = append(names, sequenceSteps[random.IntN(len(sequenceSteps))].name)
			}
			names = append(names, lastSteps[random.IntN(len(lastSteps))])
			total.add(runSequence(t, random, setup{class, random.IntN(2) == 0, random.IntN(2) == 0}, names...))
		})
	}
	t.Logf("%d restores; %d have asked, %d of them needlessly", total.restores, total.asked, total.needless)
}

// TestRestoresThatMustNotGuess has fixed sequences, each with the number of questions that it may ask.
//
//gate:slow
func TestRestoresThatMustNotGuess(t *testing.T) {
	testenv.Root(t)
	for _, c := range []struct {
		class   string
		retains bool
		steps   string
		asked   int
	}{
		{"local", false, "rehearse, back up, restore onto the spare", 0},
		{"local", false, "rehearse and stop, restore onto the spare", 0},
		{replica.Class, false, "restore older data, restore", 0},
		{"local", false, "replicate, restore", 0},
		{"local", true, "back up, restore an earlier namespace, restore the namespace", 0},
		{"local", false, "move and erase, restore without a disk", 1},
		{"local", false, "lose a machine and restore, return, restore", 1},
		{"local", false, "move, restore the namespace", 0},
		{replica.Class, false, "restore the namespace, delete the claim and undo, delete the namespace and undo", 0},
		{"local", false, "cut off a machine and restore, return and restore", 1},
		{"local", false, "cut off a machine and restore, back up, return and restore without the heir", 1},
		{"local", false, "cut off a machine and restore, return and restore without the heir", 1},
		{"local", false, "delete the namespace and replace its machine and restore it", 0},
		{"local", false, "restore, back up, restore the first backup", 0},
		{replica.Class, false, "restore, back up, restore the first backup", 0},
		{"local", true, "replicate, restore older data, return and restore without the heir, return and restore", 1},
		{"local", false, "make the claim again, restore", 1},
		{"local", false, "make the claim again, restore, make the claim again", 1},
		{"local", true, "cut off a machine and restore, move and erase, delete the namespace and undo, lose a machine and replace it", 0},
		{"local", false, "lose a machine and replace it, back up, restore an earlier namespace, move and erase, lose a machine and restore", 1},
		{"local", false, "restore the namespace, move, restore, back up, lose a machine and replace it", 0},
		{"local", true, "restore the namespace, move, restore, back up, lose a machine and replace it", 0},
		{"local", false, "lose a machine and replace it, back up, replace, return, restore", 0},
		{"local", false, "lose a machine and restore, restore without a machine, restore without a disk", 2},

		// The everyday restores.
		{"local", false, "lose a machine and replace it", 0},
		{"local", false, "lose a machine and restore", 0},
		{"local", false, "lose all machines", 0},
		{"local", false, "restore the namespace", 0},
		{"local", false, "move, back up, lose a machine and replace it", 0},
		{"local", false, "move and erase, lose a machine and restore", 0},
		{"local", false, "move, lose all machines", 0},
		{"local", true, "move, restore the namespace", 0},
		{"local", false, "move, back up, restore the namespace", 0},
		{"local", false, "move and erase, restore the namespace", 0},
	} {
		t.Run(c.class+", "+c.steps, func(t *testing.T) {
			// The how-to pages confirm afterwards.
			setup := setup{class: c.class, retains: c.retains, confirmsLater: true}
			got := runSequence(t, rand.New(rand.NewPCG(1, 0)), setup, strings.Split(c.steps, ", ")...)
			if got.asked != c.asked {
				t.Errorf("%d restores have asked, want %d", got.asked, c.asked)
			}
		})
	}
}

// tally counts restores. A question is needless if a restore could have taken the data that the pod last had, or
// the backup, without losing a row.
type tally struct{ restores, asked, needless int }

func (t *tally) add(other tally) {
	t.restores += other.restores
	t.asked += other.asked
	t.needless += other.needless
}

// setup is what all steps of a sequence share.
type setup struct {
	class   string
	retains bool
	// confirmsLater runs `confirm-restore` after each restore, in place of --confirm.
	confirmsLater bool
}

// sequence is one run.
type sequence struct {
	*operator
	tally
	random        *rand.Rand
	confirmsLater bool
	// spare has the server and the workers of the last rehearsal, until a restore takes them.
	spare []*host
	// hidden are the volumes with rows that the pod lacks, because their machines were away.
	hidden []dataCopy
	// declined are the copies that existed when an operator last chose older data, with their rows at that time.
	declined []dataCopy
}

func runSequence(t *testing.T, random *rand.Rand, setup setup, names ...string) (result tally) {
	t.Logf("%+v: %s", setup, strings.Join(names, ", "))
	inLab(t, func(l *lab) {
		p := &dataPair{lab: l, replicas: 1, class: setup.class, retains: setup.retains, first: dataOperation{needsBackups: true}}
		p.install()
		for s := (&sequence{random: random, confirmsLater: setup.confirmsLater}); len(names) > 0 && !l.Failed(); names = names[1:] {
			ctx, cancel := context.WithTimeout(l.running, 3*hangTime)
			s.operator = &operator{dataPair: p, ctx: ctx}
			s.take(sequenceSteps[slices.IndexFunc(sequenceSteps, func(step sequenceStep) bool { return step.name == names[0] })])
			cancel()
			time.Sleep(time.Duration(3+random.IntN(20)) * time.Second) // the pod writes
			result = s.tally
		}
	})
	return result
}
