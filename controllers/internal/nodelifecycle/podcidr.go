package nodelifecycle

import (
	"errors"
	"fmt"
	"net/netip"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
)

// errNoPodCIDR is reported for a node when the cluster CIDR is exhausted.
var errNoPodCIDR = errors.New("no pod CIDR is free")

// cidrAllocator allocates pod CIDRs from the cluster CIDR.
type cidrAllocator struct {
	*plan.World
	used map[netip.Prefix]string
	next netip.Prefix
}

func newCIDRAllocator(w *plan.World, nodes []*corev1.Node) *cidrAllocator {
	r := &cidrAllocator{World: w, used: map[netip.Prefix]string{},
		next: netip.PrefixFrom(w.Config.ClusterCIDR.Addr(), w.Config.NodeMask)}
	for _, node := range nodes {
		if prefix, err := netip.ParsePrefix(node.Spec.PodCIDR); err == nil {
			r.used[prefix] = node.Name
		}
	}
	return r
}

// plan gives the node a pod CIDR and reserves it in the same command. If the node has one already,
// it makes sure that this is reserved.
func (r *cidrAllocator) plan(p *plan.Plan, node *corev1.Node) *plan.Change {
	if node.Spec.PodCIDR != "" {
		key := resource.PodCIDRKey(node.Spec.PodCIDR)
		if r.View.Get(key) != nil {
			return &plan.Change{}
		}
		return (&plan.Change{}).IfExists(node).Reserve(key, node)
	}
	prefix, err := r.free()
	if err != nil {
		p.AddProblem(plan.ObjectError(node, err))
		return &plan.Change{}
	}
	r.used[prefix] = node.Name
	updated := node.DeepCopy()
	updated.Spec.PodCIDR, updated.Spec.PodCIDRs = prefix.String(), []string{prefix.String()}
	plan.BumpGeneration(updated)
	return (&plan.Change{}).IfLive(node).Reserve(resource.PodCIDRKey(prefix.String()), node).Update(node, updated)
}

// free returns the lowest pod CIDR that is not reserved.
func (r *cidrAllocator) free() (netip.Prefix, error) {
	for prefix := r.next; r.Config.ClusterCIDR.Contains(prefix.Addr()); {
		following, err := nextPrefix(prefix)
		if r.used[prefix] == "" && r.View.Get(resource.PodCIDRKey(prefix.String())) == nil {
			return prefix, nil
		}
		if err != nil {
			break
		}
		prefix = following
		r.next = following
	}
	return netip.Prefix{}, fmt.Errorf("%w in %s", errNoPodCIDR, r.Config.ClusterCIDR)
}

// nextPrefix returns the CIDR of the same size that follows p.
func nextPrefix(p netip.Prefix) (netip.Prefix, error) {
	bytes := p.Addr().As4()
	carry := uint32(1) << (32 - p.Bits())
	value := uint32(bytes[0])<<24 | uint32(bytes[1])<<16 | uint32(bytes[2])<<8 | uint32(bytes[3])
	next := value + carry
	if next < value {
		return netip.Prefix{}, fmt.Errorf("no CIDR follows %s", p)
	}
	return netip.PrefixFrom(netip.AddrFrom4([4]byte{byte(next >> 24), byte(next >> 16), byte(next >> 8), byte(next)}), p.Bits()), nil
}
