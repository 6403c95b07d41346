package main

import (
	"sync"
)

// lane is a queue of tiers. The first four run at once, and together keep two cores busy. They are
// fixed, so that a test has the same neighbours in each run.
type lane int

const (
	// computing tiers wait for no process and no clock. They have a low priority, and fill the pauses of the others.
	computing lane = iota
	// busy tiers take a core or more. Two of them at once would starve the clusters beside them.
	busy
	// waitingA and waitingB are for tiers that mostly wait for real processes.
	waitingA
	waitingB
	// alone tiers run one by one, after all other lanes have ended.
	alone
)

// schedule calls run with the index of each tier, in order within its lane, and returns when all calls have.
func schedule(tiers []tier, run func(i int)) {
	runLane := func(l lane) {
		for i, t := range tiers {
			if t.lane == l {
				run(i)
			}
		}
	}
	var lanes sync.WaitGroup
	for l := range alone {
		lanes.Go(func() { runLane(l) })
	}
	lanes.Wait()
	runLane(alone)
}
