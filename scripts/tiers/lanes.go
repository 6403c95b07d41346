package main

import "sync"

// lane is a queue of tiers. All lanes run at once, and together keep two cores busy. They are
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
	laneCount
)

// schedule calls run with the index of each tier, in order within its lane, and returns when all calls have.
func schedule(tiers []tier, run func(i int)) {
	var lanes sync.WaitGroup
	for l := range laneCount {
		lanes.Go(func() {
			for i, t := range tiers {
				if t.lane == l {
					run(i)
				}
			}
		})
	}
	lanes.Wait()
}
