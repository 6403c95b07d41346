package volumemover

import (
	"cmp"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/podutil"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
)

const (
	// maxClaims and maxNamedPods limit the size of a record.
	maxClaims    = 32
	maxNamedPods = 10
)

// group is a connected component of local claims and the pods that use them. It can only move as a whole.
type group struct {
	claims []*corev1.PersistentVolumeClaim // by name
	// pods may run, or may still have a mount.
	pods []*corev1.Pod
	// templates are the pods that workloads would create. They keep the claims of a stopped workload together.
	templates []template
}

// groupOf returns the group of a bound local claim.
func (p *pass) groupOf(first *corev1.PersistentVolumeClaim) (*group, error) {
	g := &group{claims: []*corev1.PersistentVolumeClaim{first}}
	for i := 0; i < len(g.claims); i++ {
		if len(g.claims) > maxClaims {
			return nil, fmt.Errorf("its pods connect more than %d claims, which cannot move together", maxClaims)
		}
		g.pods = p.podsOf(g.claims)
		users := slices.Clone(g.pods)
		for _, t := range p.templatesOf(g.claims[i]) {
			users = append(users, t.pod)
			if !slices.ContainsFunc(g.templates, func(known template) bool { return known.name == t.name }) {
				g.templates = append(g.templates, t)
			}
		}
		for _, pod := range users {
			for _, claim := range p.localClaimsOf(pod) {
				if !slices.Contains(g.claims, claim) { // the cache returns one pointer for each
					g.claims = append(g.claims, claim)
				}
			}
		}
	}
	slices.SortFunc(g.claims, func(a, b *corev1.PersistentVolumeClaim) int { return cmp.Compare(a.Name, b.Name) })
	return g, nil
}

// localClaimsOf returns the pod's claims that outlive it, and are bound to local volumes.
func (p *pass) localClaimsOf(pod *corev1.Pod) (claims []*corev1.PersistentVolumeClaim) {
	for _, name := range wire.PersistentClaims(pod) {
		v := p.VolumeOf(types.NamespacedName{Namespace: pod.Namespace, Name: name})
		if v == nil || !resource.IsLocalData(v) {
			continue
		}
		// A claim can name any volume. Only a binding makes that volume its own.
		if claim := p.claimOf(v); claim != nil && claim.Namespace == pod.Namespace && claim.Name == name {
			claims = append(claims, claim)
		}
	}
	return claims
}

// podsOf includes a finished pod that is being deleted, because its agent unmounts the volumes next.
func (p *pass) podsOf(claims []*corev1.PersistentVolumeClaim) (pods []*corev1.Pod) {
	seen := map[types.UID]bool{}
	for _, claim := range claims {
		for _, pod := range plan.Find[*corev1.Pod](p.World, index.Uses(res.Pods, plan.KeyOf(claim))) {
			unmounting := pod.DeletionGracePeriodSeconds != nil && *pod.DeletionGracePeriodSeconds > 0
			if !seen[pod.UID] && (unmounting || !podutil.Finished(pod)) {
				seen[pod.UID] = true
				pods = append(pods, pod)
			}
		}
	}
	slices.SortFunc(pods, func(a, b *corev1.Pod) int { return cmp.Compare(a.Name, b.Name) })
	return pods
}

// active returns the pods that have not begun to end.
func (g *group) active() []*corev1.Pod {
	return slices.DeleteFunc(slices.Clone(g.pods), func(pod *corev1.Pod) bool { return !podutil.Active(pod) })
}

// placed returns the pods that a move has to stop.
func (g *group) placed() []*corev1.Pod {
	return slices.DeleteFunc(g.active(), func(pod *corev1.Pod) bool { return pod.Spec.NodeName == "" })
}

func (g *group) placedNames() (names []string) {
	placed := g.placed()
	for _, pod := range placed[:min(len(placed), maxNamedPods)] {
		names = append(names, pod.Name)
	}
	if more := len(placed) - len(names); more > 0 {
		names = append(names, fmt.Sprintf("%d more", more))
	}
	return names
}
