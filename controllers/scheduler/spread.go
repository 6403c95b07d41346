package scheduler

import (
	"fmt"
	"math"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
)

// spread is a topology spread constraint, with the counts of its matching pods on eligible nodes.
type spread struct {
	*podCounts
	selfMatch    int // 1 if the pod matches its own selector
	maxSkew      int
	minDomains   int
	minCount     int // the global minimum; see updateMinCount
	honorsTaints bool
	isDefault    bool // see serviceSpreadsOf
}

// updateMinCount finds the lowest count of an eligible domain. Call it after the counts change.
func (c *spread) updateMinCount() {
	c.minCount = math.MaxInt
	eligibleDomains := 0
	for domain, eligible := range c.domains {
		if eligible {
			eligibleDomains++
			c.minCount = min(c.minCount, c.counts[domain])
		}
	}
	if eligibleDomains < c.minDomains || eligibleDomains == 0 {
		c.minCount = 0
	}
}

// skew is by how much the domain of the node would exceed the emptiest one with the pod
// there. ok is false if the node is in no domain.
func (c *spread) skew(n *node) (skew int, ok bool) {
	count, ok := c.at(n)
	return count + c.selfMatch - c.minCount, ok
}

// spreadsOf returns the DoNotSchedule and the ScheduleAnyway constraints.
func (s *State) spreadsOf(pod *corev1.Pod, fits *nodeFits) (hard, soft []spread, err error) {
	constraints := pod.Spec.TopologySpreadConstraints
	if len(constraints) == 0 {
		soft, err = s.serviceSpreadsOf(pod, fits)
		return nil, soft, err
	}
	for i := range constraints {
		c, err := s.spreadOf(pod, fits, constraints, &constraints[i])
		if err != nil {
			return nil, nil, err
		}
		if constraints[i].WhenUnsatisfiable == corev1.DoNotSchedule {
			hard = append(hard, c)
		} else {
			soft = append(soft, c)
		}
	}
	return hard, soft, nil
}

func (s *State) spreadOf(pod *corev1.Pod, fits *nodeFits, all []corev1.TopologySpreadConstraint, constraint *corev1.TopologySpreadConstraint) (spread, error) {
	selector, err := selectorOf(pod, constraint.LabelSelector, constraint.MatchLabelKeys, nil)
	if err != nil {
		return spread{}, fmt.Errorf("label selector of a topology spread constraint: %w", err)
	}
	anyNode := constraint.NodeAffinityPolicy != nil && *constraint.NodeAffinityPolicy == corev1.NodeInclusionPolicyIgnore
	taints := constraint.NodeTaintsPolicy != nil && *constraint.NodeTaintsPolicy == corev1.NodeInclusionPolicyHonor
	var keys []string // a node counts only if it has the labels of all constraints of this kind
	for i := range all {
		if all[i].WhenUnsatisfiable == constraint.WhenUnsatisfiable {
			keys = append(keys, all[i].TopologyKey)
		}
	}
	pods := podSelector{namespaces: []string{pod.Namespace}, selector: selector}
	if constraint.LabelSelector == nil { // an empty selector matches all pods
		pods = noPods
	}
	variant := fmt.Sprint("spread", anyNode, taints, strings.Join(keys, ","), "\x00", fits.key)
	c, isNew := s.matching.getOrCreate(pods, s.topology(constraint.TopologyKey), constraint.TopologyKey, variant)
	if isNew {
		c.restrictTo(func(node int) bool {
			return (anyNode || fits.byNode[node].matches) && (!taints || fits.byNode[node].tolerated) && s.labelled(node, keys)
		})
		s.countExisting(c)
	}
	out := spread{podCounts: c, maxSkew: int(constraint.MaxSkew), honorsTaints: taints}
	if constraint.MinDomains != nil {
		out.minDomains = int(*constraint.MinDomains)
	}
	if selector.Matches(labels.Set(pod.Labels)) {
		out.selfMatch = 1
	}
	out.updateMinCount()
	return out, nil
}

// labelled reports whether the node is in a domain of each of these topologies.
func (s *State) labelled(node int, keys []string) bool {
	for _, key := range keys {
		if s.topology(key).domainOf[node] < 0 {
			return false
		}
	}
	return true
}
