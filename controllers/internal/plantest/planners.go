package plantest

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/shepherd-project/shepherd/api/admission/builtin"
	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/controllers/internal/admit"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/podutil"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
	"github.com/shepherd-project/shepherd/fsm"
)

// Plan runs a planner and applies what it decided, chain by chain. It returns
// how many commands were applied.
func (c *Cluster) Plan(planner plan.Func) int {
	c.T.Helper()
	c.Mu.Lock()
	p, err := Admitted(planner, c.World())
	c.Mu.Unlock()
	if err != nil {
		c.T.Fatal(err)
	}
	for _, problem := range p.Problems {
		c.T.Errorf("problem: %v", problem)
	}
	n := 0
	for _, cmd := range Commands(p) {
		if c.Apply(&plan.Change{Pre: cmd.Pre, Ops: cmd.Ops}) {
			n++
		}
	}
	return n
}

// PlanWithProblems is Plan for a state in which the planner must report problems.
func (c *Cluster) PlanWithProblems(planner plan.Func) {
	c.T.Helper()
	p, err := Admitted(planner, c.World())
	if err != nil {
		c.T.Fatal(err)
	}
	for _, cmd := range Commands(p) {
		c.Apply(&plan.Change{Pre: cmd.Pre, Ops: cmd.Ops})
	}
}

// Settle runs a stateless planner until nothing is left to do.
func (c *Cluster) Settle(planner plan.Func) {
	c.T.Helper()
	c.SettleNew(func() plan.Func { return planner })
}

// SettleNew runs a new planner until nothing is left to do. Another one, without the
// state and the caches of the first, must find nothing either.
func (c *Cluster) SettleNew(newPlanner func() plan.Func) {
	c.T.Helper()
	c.nodes = plan.NodeCache{}
	defer func() { c.nodes = nil }()
	planner := newPlanner()
	for range 100 {
		if c.Plan(planner) > 0 {
			continue
		}
		c.nodes = nil
		if n := c.Plan(newPlanner()); n > 0 {
			c.T.Errorf("%d changes were missed because of the controller's state", n)
		}
		return
	}
	c.T.Fatal("the planner does not come to rest")
}

// EveryMinute lets n minutes pass, and settles the planners in order after each.
func (c *Cluster) EveryMinute(n int, planners ...plan.Func) {
	for range n {
		time.Sleep(time.Minute)
		for _, planner := range planners {
			c.Settle(planner)
		}
	}
}

// FinishRollout runs a planner, and starts and stops pods, until nothing is left to do.
func (c *Cluster) FinishRollout(planner plan.Func) {
	c.T.Helper()
	for range 60 {
		n := c.Plan(planner)
		c.RunAll(AnyPod)
		c.StopTerminating()
		if n == 0 && c.Plan(planner) == 0 {
			return
		}
	}
	c.T.Fatal("the rollout does not end")
}

// Work runs a planner and the scheduler until both come to rest, with nodes that start and
// stop pods at once.
func (c *Cluster) Work(planner plan.Func, newScheduler func() plan.Func) {
	c.T.Helper()
	for range 200 {
		n := c.Plan(planner) + c.Plan(newScheduler())
		for _, pod := range c.Pods("default") {
			switch {
			case pod.DeletionTimestamp != nil:
				c.MustApply((&plan.Change{}).Remove(pod))
				n++
			case podutil.Active(pod) && pod.Spec.NodeName != "" && !podutil.Ready(pod) && pod.Spec.Containers[0].Image != "bad":
				c.RunPod(pod)
				n++
			}
		}
		if n == 0 {
			return
		}
	}
	c.T.Fatal("the planner does not come to rest")
}

// Gathering returns a planner whose every pass has gathered the input.
func Gathering(input any, planner plan.Func) plan.Func {
	return func(w *plan.World) (*plan.Plan, error) {
		w.Gathered = input
		return planner(w)
	}
}

// Admitted calls a planner as the runner does.
func Admitted(planner plan.Func, w *plan.World) (*plan.Plan, error) {
	return admit.New(context.Background(), admit.Chain{Steps: &builtin.Steps{Decoder: w.Decoder}}, w, nil, false).Plan(planner)
}

// Commands lists what is planned, chain by chain.
func Commands(p *plan.Plan) []fsm.Command {
	var all []fsm.Command
	for _, chain := range p.Chains {
		all = append(all, chain...)
	}
	return all
}

// Decisions lists what a planner would do, without what only ticks refresh: events, and the text
// that says why a pod fits nowhere.
func Decisions(t *testing.T, planner plan.Func, w plan.World) []string {
	w.Rand = rand.New(rand.NewPCG(1, 1))
	p, err := Admitted(planner, &w)
	if err != nil {
		t.Fatal(err)
	}
	var all []string
	untriedPods := fsm.Key{Resource: res.Pods} // a key of the scheduler
	scheduling := p.Outcomes[plan.Everything] != nil || p.Outcomes[untriedPods] != nil
	for _, command := range Commands(p) {
		for _, op := range command.Ops {
			reason := scheduling && w.Index().Has(op.Key, index.Unscheduled) && len(command.Ops) == 1 && len(command.Pre) == 2 // a binding names the node, too
			if op.Key.Resource != res.Events && !reason {
				all = append(all, fmt.Sprint(op.Verb, " ", op.Key))
			}
		}
	}
	slices.Sort(all)
	return slices.Compact(all)
}
