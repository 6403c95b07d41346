package wire

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"slices"

	corev1 "k8s.io/api/core/v1"
)

// ObserversPerNode is how many nodes probe each node, and how many each one probes.
const ObserversPerNode = 5

// ObserverRing says which nodes probe which. Agents and the leader compute it from their Nodes, so
// all releases must order it in the same way: by a hash of the names. Each node probes those after it.
type ObserverRing struct {
	names    []string
	position map[string]int
}

// NewObserverRing returns the ring of the nodes that are Ready and not Lost.
func NewObserverRing(nodes []*corev1.Node) *ObserverRing {
	r, hash := &ObserverRing{position: map[string]int{}}, map[string]uint64{}
	for _, node := range nodes {
		if InObserverRing(node) {
			sum := sha256.Sum256([]byte(node.Name))
			r.names, hash[node.Name] = append(r.names, node.Name), binary.BigEndian.Uint64(sum[:])
		}
	}
	slices.SortFunc(r.names, func(a, b string) int { return cmp.Or(cmp.Compare(hash[a], hash[b]), cmp.Compare(a, b)) })
	for i, name := range r.names {
		r.position[name] = i
	}
	return r
}

// InObserverRing reports whether a node probes others and is probed by them.
func InObserverRing(node *corev1.Node) bool {
	return VerdictOf(node) != Lost && NodeReady(node)
}

// Members returns all nodes of the ring. The caller must not change the slice.
func (r *ObserverRing) Members() []string { return r.names }

// Subjects returns the nodes that a node probes.
func (r *ObserverRing) Subjects(node string) []string { return r.neighbours(node, 1) }

// Observers returns the nodes that probe a node.
func (r *ObserverRing) Observers(node string) []string { return r.neighbours(node, -1) }

func (r *ObserverRing) neighbours(node string, step int) (names []string) {
	at, ok := r.position[node]
	for i := 1; ok && i <= ObserversPerNode && i < len(r.names); i++ {
		names = append(names, r.names[(at+step*i+len(r.names))%len(r.names)])
	}
	return names
}
