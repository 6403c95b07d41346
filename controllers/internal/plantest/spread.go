package plantest

import (
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/wire"
)

// Judge gives a node a verdict, as the node controller would.
func (c *Cluster) Judge(node string, v wire.Verdict) {
	c.T.Helper()
	Edit(c, Node(node), func(n *corev1.Node) { wire.SetVerdict(n, v, time.Now().Add(c.Skew)) })
}

// Placement counts the active pods of the namespace default by node. Those without one are under "".
func (c *Cluster) Placement() map[string]int {
	counts := map[string]int{}
	for _, pod := range c.ActivePods("default") {
		counts[pod.Spec.NodeName]++
	}
	return counts
}

// WantPlacement ends the test unless Placement prints as want, such as "a:2 b:1".
func (c *Cluster) WantPlacement(want string) {
	c.T.Helper()
	if got := fmt.Sprint(c.Placement()); got != "map["+want+"]" {
		c.T.Fatalf("the pods are on %s, want %s", got, want)
	}
}
