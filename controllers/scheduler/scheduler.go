// Package scheduler decides which node a pod goes to. It is pure: it looks at
// the objects that it is given, draws ties from the caller's random source, and
// touches nothing else.
package scheduler

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"sort"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/api/wire"
)

// Cluster is what the decisions depend on.
type Cluster struct {
	Nodes      []*corev1.Node
	Pods       []*corev1.Pod
	Namespaces map[string]labels.Set // the labels of each namespace
	Budgets    []Budget
	// Volumes says why a pod cannot have its volumes on a node, or "". It may be nil.
	Volumes func(pod *corev1.Pod, node *corev1.Node) string
}

// State is the cluster as one scheduling pass sees it. It is not safe for concurrent use, and never
// changes the objects that it was built from.
//
// Invariant: each placement is accounted for before the next is decided, as with kube-scheduler's assumed
// pods. So the placements of one pass cannot together overcommit a node, share a host port or violate
// anti-affinity.
type State struct {
	nodes          []*node
	byName         map[string]*node
	namespaces     map[string]labels.Set
	resources      *resources
	nodeFits       map[string]*nodeFits
	topologies     map[string]*topology
	pods           map[string][]*placedPod   // by namespace
	matching       podCountsIndex            // pods that a selector selects
	antiAffinities podCountsIndex            // pods that have a required anti-affinity term
	preferences    podCountsIndex            // pods that have a preferred term
	owned          map[types.UID][]int       // the nodes of each owner's pods
	siblings       siblings                  // of the pod that is being placed
	imageNodes     map[string][]imageNode    // by the short name of an image; nil until a pod asks
	images         map[string]*imageLocality // those that pods have asked for
	budgets        []Budget
	volumes        func(*corev1.Pod, *corev1.Node) string
	shortlists     map[types.UID]*shortlist // by owner
	placed         int                      // how many pods
	lowestPriority int32                    // priority of a placed pod
	source         *Source                  // nil if all pods were given
	loaded         map[types.UID]bool       // pods of the source that were added
}

// New builds the state. Pods that have finished claim nothing; those that are
// terminating do until they are gone.
func New(c Cluster) *State {
	s := &State{
		byName: make(map[string]*node, len(c.Nodes)), namespaces: c.Namespaces, resources: newResources(),
		nodeFits: map[string]*nodeFits{}, topologies: map[string]*topology{}, pods: map[string][]*placedPod{},
		matching: newPodCountsIndex(), antiAffinities: newPodCountsIndex(), preferences: newPodCountsIndex(), owned: map[types.UID][]int{}, images: map[string]*imageLocality{},
		shortlists: map[types.UID]*shortlist{}, budgets: slices.Clone(c.Budgets), volumes: c.Volumes, lowestPriority: math.MaxInt32,
	}
	for _, object := range c.Nodes {
		n := newNode(len(s.nodes), object, s.resources)
		s.nodes = append(s.nodes, n)
		s.byName[object.Name] = n
	}
	s.siblings = s.newSiblings()
	limit := sizeLimit(s.nodes)
	for _, n := range s.nodes {
		for i := range n.size {
			n.size[i] = min(n.size[i], limit[i])
		}
	}
	for _, pod := range c.Pods {
		if n := s.nodeOf(pod); n != nil {
			s.addPod(pod, n)
		}
	}
	return s
}

// nodeOf returns the node of which the pod claims a part, or nil.
func (s *State) nodeOf(pod *corev1.Pod) *node {
	if pod.Spec.NodeName == "" || wire.PodFinished(pod) {
		return nil
	}
	return s.byName[pod.Spec.NodeName]
}

// FitError says why no node can take a pod, in the words of kube-scheduler.
type FitError struct {
	Nodes   int            // how many nodes there are
	Reasons map[string]int // reason -> on how many nodes
	// Lacking has the resource of each reason that is a lack of one.
	Lacking map[string]corev1.ResourceName
	// Cause is wire.CauseVolume if the pod's volumes are among the reasons, and else wire.CauseOther.
	Cause wire.Cause
}

func newFitError(nodes int) *FitError {
	return &FitError{Nodes: nodes, Reasons: map[string]int{}, Lacking: map[string]corev1.ResourceName{}, Cause: wire.CauseOther}
}

// Error gives the reasons in alphabetical order, so that equal states give
// equal messages.
func (e *FitError) Error() string {
	if e.Nodes == 0 {
		return "no nodes available to schedule pods"
	}
	parts := make([]string, 0, len(e.Reasons))
	for reason, count := range e.Reasons {
		parts = append(parts, fmt.Sprintf("%d %s", count, reason))
	}
	sort.Strings(parts)
	return fmt.Sprintf("0/%d nodes are available: %s.", e.Nodes, strings.Join(parts, ", "))
}

// Place adds the pod to its nominated node if it fits there, and otherwise to the best node. The error is
// a *FitError when no node can take it.
func (s *State) Place(pod *corev1.Pod, random *rand.Rand) (*corev1.Node, error) {
	return s.PlaceChecked(pod, random, func(*corev1.Node) bool { return true })
}

// PlaceChecked is Place with a last check that costs too much to make for every node.
// Cluster.Volumes must refuse a node that has failed it.
func (s *State) PlaceChecked(pod *corev1.Pod, random *rand.Rand, check func(*corev1.Node) bool) (*corev1.Node, error) {
	r, err := s.newRequest(pod)
	if err != nil {
		return nil, err
	}
	best := s.byName[pod.Status.NominatedNodeName]
	for best == nil || !r.fits(best) || !check(best.object) {
		if best, err = s.choose(r, random); err != nil {
			return nil, err
		}
	}
	s.addPod(pod, best)
	return best.object, nil
}

// choose returns the best node, or a *FitError.
func (s *State) choose(r *request, random *rand.Rand) (*node, error) {
	owner := controllerUID(r.pod)
	siblingNodes := s.siblingNodes(r.pod)
	s.siblings.count(siblingNodes, 1)
	l := s.shortlists[owner]
	known := l != nil && l.request.same(r)
	if !known {
		l = s.search(r, random)
	}
	best := l.best(&s.siblings, random)
	if best == nil && known && l.truncated() {
		l = s.search(r, random)
		best = l.best(&s.siblings, random)
	}
	s.siblings.count(siblingNodes, -1)
	s.shortlists[owner] = l
	if best == nil {
		return nil, s.fitError(l)
	}
	return best, nil
}

// fitError counts the reasons of all nodes. That costs more than filtering, so it is done only for
// unschedulable pods, and once for all with equal requests.
func (s *State) fitError(l *shortlist) *FitError {
	if l.fitError != nil && l.placed == s.placed {
		return l.fitError
	}
	l.fitError, l.placed = newFitError(len(s.nodes)), s.placed
	for _, n := range s.nodes {
		l.request.explain(n, l.fitError)
	}
	return l.fitError
}
