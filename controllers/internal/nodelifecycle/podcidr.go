package nodelifecycle

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/controllers/internal/config"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
)

// errNoPodCIDR is reported for a node when the cluster CIDR is exhausted.
var errNoPodCIDR = errors.New("no pod CIDR is free")

// cidrAllocator allocates pod CIDRs from the cluster CIDRs.
type cidrAllocator struct {
	*plan.World
	cluster []netip.Prefix
	known   bool                 // see plan.World.KnownCIDRs
	masks   map[netip.Prefix]int // by cluster CIDR, once they are needed
	used    map[netip.Prefix]bool
	next    map[netip.Prefix]netip.Addr // by cluster CIDR; all below it is used
}

func newCIDRAllocator(w *plan.World, nodes []*corev1.Node) *cidrAllocator {
	cidrs, known := w.KnownCIDRs()
	r := &cidrAllocator{World: w, cluster: cidrs.Pods, known: known, masks: map[netip.Prefix]int{},
		used: map[netip.Prefix]bool{}, next: map[netip.Prefix]netip.Addr{}}
	for _, cluster := range r.cluster {
		r.next[cluster] = cluster.Addr()
	}
	for _, node := range nodes {
		for _, text := range podCIDRs(node) {
			if prefix, err := netip.ParsePrefix(text); err == nil {
				r.used[prefix] = true
			}
		}
	}
	return r
}

func podCIDRs(node *corev1.Node) []string {
	if len(node.Spec.PodCIDRs) == 0 && node.Spec.PodCIDR != "" {
		return []string{node.Spec.PodCIDR}
	}
	return node.Spec.PodCIDRs
}

// plan gives the node a pod CIDR of each family and reserves it in the same command. It also makes
// sure that those which the node has already are reserved.
func (r *cidrAllocator) plan(p *plan.Plan, node *corev1.Node) *plan.Change {
	had := podCIDRs(node)
	cidrs := slices.Clone(had)
	for _, cluster := range r.cluster {
		if len(cidrs) >= len(r.cluster) || slices.ContainsFunc(had, func(cidr string) bool { return strings.Contains(cidr, ":") == cluster.Addr().Is6() }) {
			continue
		}
		prefix, err := r.allocate(cluster)
		if err != nil {
			p.AddProblem(plan.ObjectError(node, err))
			break // the primary family must come first
		}
		cidrs = append(cidrs, prefix.String())
	}
	c := &plan.Change{}
	for i, cidr := range cidrs {
		if key := resource.PodCIDRKey(cidr); r.View.Get(key) == nil && !slices.Contains(cidrs[:i], cidr) {
			c.Reserve(key, node)
		}
	}
	switch {
	case len(cidrs) > len(had):
		updated := node.DeepCopy()
		updated.Spec.PodCIDR, updated.Spec.PodCIDRs = cidrs[0], cidrs
		plan.BumpGeneration(updated)
		c.IfLive(node).Update(node, updated)
	case len(c.Ops) > 0:
		c.IfExists(node)
	}
	return c
}

// allocate takes the lowest pod CIDR that is not reserved.
func (r *cidrAllocator) allocate(cluster netip.Prefix) (netip.Prefix, error) {
	if !r.known {
		return netip.Prefix{}, plan.ErrUnknownCIDRs
	}
	if r.masks[cluster] == 0 {
		r.masks[cluster] = r.NodeMaskOf(cluster)
	}
	if r.masks[cluster] == 0 {
		return netip.Prefix{}, fmt.Errorf("the leader allocates no pod CIDR in %s, which its --cluster-cidr lacks", cluster)
	}
	for cluster.Contains(r.next[cluster]) {
		prefix := netip.PrefixFrom(r.next[cluster], r.masks[cluster])
		r.next[cluster] = config.LastAddress(prefix).Next()
		if !r.used[prefix] && r.View.Get(resource.PodCIDRKey(prefix.String())) == nil {
			return prefix, nil
		}
	}
	return netip.Prefix{}, fmt.Errorf("%w in %s", errNoPodCIDR, cluster)
}
