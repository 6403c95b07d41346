package runtime

import (
	"context"
	"fmt"
	"slices"

	"github.com/shepherd-project/shepherd/agent/runtime/cgroup"
)

// Resize changes one resource of a running pod. sizes has containers by name, and the pod under "".
// It returns the keys that have their new size, also with an error. It is idempotent, and does not
// involve the shim.
//
// The containers' limits never exceed the pod's: a pod grows first and shrinks last, and containers
// shrink before others grow. The pod does not shrink while a container that is not in sizes runs.
func (r *Runtime) Resize(ctx context.Context, podUID string, controller cgroup.Controller, sizes map[string]Resources) (done []string, err error) {
	p, err := r.get(podUID)
	if err != nil {
		return nil, err
	}
	if err := p.take(ctx); err != nil {
		return nil, err
	}
	defer p.release()
	steps, err := p.planResize(controller, sizes)
	if err != nil {
		return nil, err
	}
	for _, s := range steps {
		for _, g := range s.groups {
			if err := r.timeCgroup("update", func() error { return g.group.Resize(controller, g.limits) }); err != nil {
				return done, fmt.Errorf("%s: %w", s.what, err)
			}
		}
		done = append(done, s.key)
	}
	return done, nil
}

type resizeStep struct {
	key, what string
	groups    []groupLimits
}

func (s resizeStep) shrinks(controller cgroup.Controller) (bool, error) {
	for _, g := range s.groups {
		if shrinks, err := g.group.Shrinks(controller, g.limits); shrinks || err != nil {
			return shrinks, err
		}
	}
	return false, nil
}

func (p *pod) planResize(controller cgroup.Controller, sizes map[string]Resources) (steps []resizeStep, err error) {
	if controller == cgroup.CPU && sizes[""].CPULimit > 0 && p.record.Config.Lease > 0 && !p.record.Nested {
		return nil, errThrottlesLease
	}
	p.r.mu.Lock()
	containers := p.statusLocked().Containers
	p.r.mu.Unlock()
	complete := true
	for _, c := range containers {
		to, asked := sizes[c.Name]
		if c.State == Exited || !asked {
			complete = complete && c.State == Exited
			continue
		}
		s := resizeStep{c.Name, "container " + c.Name, []groupLimits{{p.attemptGroup(c.Name, c.Attempt), to}}}
		if shrinks, err := s.shrinks(controller); err != nil {
			return nil, err
		} else if shrinks {
			steps = slices.Insert(steps, 0, s)
		} else {
			steps = append(steps, s)
		}
	}
	whole := resizeStep{"", "pod", p.limitsByGroup(sizes[""])}
	shrinks, err := whole.shrinks(controller)
	if !shrinks {
		steps = slices.Insert(steps, 0, whole)
	} else if complete {
		steps = append(steps, whole)
	}
	return steps, err
}
