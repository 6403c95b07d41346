package scheduler

import (
	"fmt"
	"math"
	"strings"

	corev1 "k8s.io/api/core/v1"
)

// spread is a topology spread constraint: the pods that it is about, counted on the nodes
// where this pod could go.
type spread struct {
	*census
	itself     int // 1 if the pod counts as one of them
	maxSkew    int
	minDomains int
	fewest     int // pods in one domain; see level
}

// level finds the domain with the fewest pods. It has to be called after pods were counted.
func (c *spread) level() {
	c.fewest = math.MaxInt
	there := 0
	for domain, eligible := range c.domains {
		if eligible {
			there++
			c.fewest = min(c.fewest, c.counts[domain])
		}
	}
	if there < c.minDomains || there == 0 {
		c.fewest = 0
	}
}

// skew is by how much the domain of the node would exceed the emptiest one with the pod
// there. ok is false if the node is in no domain.
func (c *spread) skew(n *node) (skew int, ok bool) {
	count, ok := c.at(n)
	return count + c.itself - c.fewest, ok
}

// spreadsOf returns the constraints that must hold, and those that are only wishes.
func (s *State) spreadsOf(pod *corev1.Pod, on *nodeFits) (must, wish []spread, err error) {
	constraints := pod.Spec.TopologySpreadConstraints
	for i := range constraints {
		c, err := s.spreadOf(pod, on, constraints, &constraints[i])
		if err != nil {
			return nil, nil, err
		}
		if constraints[i].WhenUnsatisfiable == corev1.DoNotSchedule {
			must = append(must, c)
		} else {
			wish = append(wish, c)
		}
	}
	return must, wish, nil
}

func (s *State) spreadOf(pod *corev1.Pod, on *nodeFits, all []corev1.TopologySpreadConstraint, constraint *corev1.TopologySpreadConstraint) (spread, error) {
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
	who := crowd{namespaces: []string{pod.Namespace}, selector: selector}
	more := fmt.Sprint("spread", anyNode, taints, strings.Join(keys, ","), "\x00", on.wishes)
	c, isNew := s.matching.find(who, s.topology(constraint.TopologyKey), constraint.TopologyKey, more)
	if isNew {
		c.only(func(node int) bool {
			return (anyNode || on.of[node].matches) && (!taints || on.of[node].tolerated) && s.labelled(node, keys)
		})
		s.take(c)
	}
	out := spread{census: c, maxSkew: int(constraint.MaxSkew)}
	if constraint.MinDomains != nil {
		out.minDomains = int(*constraint.MinDomains)
	}
	if c.selects(pod) {
		out.itself = 1
	}
	out.level()
	return out, nil
}

// labelled reports whether the node is in a domain of each of these topologies.
func (s *State) labelled(node int, keys []string) bool {
	for _, key := range keys {
		if s.topology(key).of[node] < 0 {
			return false
		}
	}
	return true
}
