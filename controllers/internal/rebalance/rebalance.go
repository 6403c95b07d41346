// Package rebalance restores the spread of Deployments over nodes and zones, as after a node has
// returned or joined. It only chooses a pod and marks it with a resource.Move. The pod's ReplicaSet
// does the rest, as it does for a drain.
//
// It cannot loop. A move finishes only if it improves a podcontrol.Spread, which it can do only so
// often, and a Deployment gets maxAttempts moves that fail.
//
// It watches nothing. Each tick reads about passReads objects, and the next one continues from
// there. What it remembers for a term only delays moves, or limits how many begin.
package rebalance

import (
	"time"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/shepherd-project/shepherd/controllers/internal/config"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
	"github.com/shepherd-project/shepherd/fsm"
)

const (
	eventSource = "rebalance-controller"
	// passReads is about how many objects one pass reads in its search.
	passReads = 2048
	// followPeriod is the time between two passes while pods move.
	followPeriod = time.Second
	// The cluster moves the pods of minMoves Deployments at a time, and of one more for each
	// nodesPerMove nodes.
	minMoves, nodesPerMove = 4, 50
)

// Controller returns the rebalancer.
func Controller(c *config.Config) plan.Controller {
	return plan.Controller{
		Name:        "rebalance",
		Period:      c.ReplicationPeriod,
		FixedPeriod: true,
		Kinds:       []string{},
		Plan:        NewPlanner(),
	}
}

// controller holds the state of one term.
type controller struct {
	nodes stableNodes
	// moving are the Deployments that have a move in flight. Each pass looks at them first.
	moving []fsm.Key
	// cursor is the Deployment after which the search continues.
	cursor fsm.Key
}

// NewPlanner returns the controller's planner, with new state.
func NewPlanner() plan.Func { return (&controller{nodes: stableNodes{}}).plan }

func (st *controller) plan(w *plan.World) (*plan.Plan, error) {
	p := &plan.Plan{}
	if !w.Config.Rebalance {
		return p, nil
	}
	nodes := w.AllNodes()
	st.nodes.observe(w, nodes)
	if len(nodes) < 2 {
		return p, w.Err
	}
	r := newPass(w, p, nodes, st.nodes)
	followed, seen := st.moving, map[fsm.Key]bool{}
	st.moving = nil
	visit := func(key fsm.Key) {
		if d, ok := plan.Decode[*appsv1.Deployment](w, w.View.Get(key)); ok && !seen[key] && r.deployment(d) {
			st.moving = append(st.moving, key)
		}
		seen[key] = true
	}
	for _, key := range followed {
		visit(key)
	}
	after, limit := st.cursor, w.Reads+passReads
	st.cursor = fsm.Key{}
	for stored := range w.View.List(res.Deployments, "") {
		if stored.Key.Compare(after) <= 0 {
			continue
		}
		if w.Reads >= limit || len(st.moving) >= minMoves+len(nodes)/nodesPerMove {
			st.cursor = after
			break
		}
		after = stored.Key
		visit(after)
	}
	if len(st.moving) > 0 {
		p.Begin(plan.Everything)
		p.RequeueAfter(followPeriod)
	}
	return p, w.Err
}
