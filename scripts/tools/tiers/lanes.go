package main

import (
	"sync"
	"sync/atomic"
)

// lane is a queue of tiers that need the CPU in the same way.
type lane int

const (
	// computing tiers wait for no process and no clock. They have a low priority, and fill the pauses of the others.
	computing lane = iota
	// clusters tiers run real processes, whose failure detectors give up after a second without the CPU.
	// At most one runs per core. Each has a session, and the kernel shares the CPU equally among sessions.
	clusters
	// alone tiers run one by one, after all other lanes have ended.
	alone
)

// maxClusters limits the memory that a machine with many cores needs.
const maxClusters = 4

// schedule calls run for each job, in order within its lane, and returns when all calls have.
func schedule(jobs []*job, cores int, run func(*job)) {
	queues := map[lane]chan *job{}
	for l := range alone + 1 {
		queues[l] = make(chan *job, len(jobs))
		for _, j := range jobs {
			if j.lane == l {
				queues[l] <- j
			}
		}
		close(queues[l])
	}
	drain := func(l lane) {
		for j := range queues[l] {
			run(j)
		}
	}
	var workers sync.WaitGroup
	var helped atomic.Bool
	workers.Go(func() { drain(computing) })
	for range min(cores, maxClusters) {
		workers.Go(func() {
			drain(clusters)
			if !helped.Swap(true) { // many computing tests use only one core
				drain(computing)
			}
		})
	}
	workers.Wait()
	drain(alone)
}
