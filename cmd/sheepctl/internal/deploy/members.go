package deploy

import (
	"context"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/members"
)

// weakenedSet is a set without a budget that needs a node, because other members are not Ready.
type weakenedSet struct {
	name    string
	awaited []string // those members
}

func (w weakenedSet) String() string {
	return fmt.Sprintf("%s has members that are not Ready (%s), so it loses its majority", w.name, some(w.awaited))
}

func findWeakened(sets []*members.Set, node string) (weakened []weakenedSet) {
	for _, set := range sets {
		if awaited := set.Awaited(func(p *corev1.Pod) bool { return p.Spec.NodeName == node }); len(awaited) > 0 {
			weakened = append(weakened, weakenedSet{set.String(), awaited})
		}
	}
	return weakened
}

func weakenedWithout(ctx context.Context, r *run, node string) ([]weakenedSet, error) {
	sets, err := r.listSets(ctx)
	return findWeakened(sets, node), err
}

// isCoveredBy reports whether the plan has named all members that the set lacks.
func (w weakenedSet) isCoveredBy(planned []weakenedSet) bool {
	i := slices.IndexFunc(planned, func(other weakenedSet) bool { return other.name == w.name })
	isNews := func(member string) bool { return !slices.Contains(planned[i].awaited, member) }
	return i >= 0 && !slices.ContainsFunc(w.awaited, isNews)
}

// awaitMajorities waits until a node's absence weakens no other sets than the planned ones.
func awaitMajorities(ctx context.Context, r *run, node, label string, planned []weakenedSet) error {
	return r.await(ctx, r.Timeout, 1, func() error {
		weakened, err := weakenedWithout(ctx, r, node)
		for _, w := range weakened {
			if !w.isCoveredBy(planned) {
				return fmt.Errorf("%s without %s", w, label)
			}
		}
		return err
	})
}
