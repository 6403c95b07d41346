// Package runner is the reconcile function of every controller: it picks the keys to plan, calls the
// planner, admits the plan and proposes its commands. These triggers select keys:
//
//   - A change selects those that the controller's Affects derives from it.
//   - A deadline selects those whose plan called RequeueAfter.
//   - A retry comes within 100 ms after a conflict, and each period after an error or while a key is
//     blocked; immediately when a quota, service account or limit changes.
//   - A tick selects the next slices of the sweep over all keys: 1,024 objects read, or 1/128 of the
//     state if that is more.
//   - A new leader plans the keys of the last 256 changes, then makes a full sweep. With more than
//     1,024 objects, that starts after 1 s.
//   - Compacted events are replaced by the diff of two views, and a full sweep follows.
//   - A jump of the cluster time starts a full sweep.
//
// Queued keys go before the sweep, round-robin by namespace. A sweep uses at most 10% of its
// controller's time. It covers a small cluster at every tick, and a large one within a few hundred.
//
// A pass is limited by bytes (plan/budget.go). The keys that do not fit go back to the queue.
//
// The cost of a key is proportional to its dependents: a Deployment or Service reads all of its pods.
// A controller whose cost grows with the cluster says so in its package comment.
package runner
