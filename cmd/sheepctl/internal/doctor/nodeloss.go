package doctor

import (
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cmd/internal/finding"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/nodeloss"
)

const (
	podPage = 1000
	// maxLosses is how many workloads, and how many nodes, get a finding of their own.
	maxLosses = 10
)

// splitNodes returns the Nodes that run pods now, and the others.
func (e *evidence) splitNodes() (up, down []*corev1.Node) {
	for _, n := range e.nodes {
		if n.up() {
			up = append(up, n.object)
		} else {
			down = append(down, n.object)
		}
	}
	return up, down
}

func (e *evidence) askPods(ctx context.Context, via *server, progress io.Writer) error {
	e.pods = nodeloss.New(e.splitNodes())
	for options, count := (metav1.ListOptions{Limit: podPage}), 0; ; count += podPage {
		if count%(10*podPage) == 0 {
			fmt.Fprintf(progress, "examining pods, from number %d\n", count+1)
		}
		listing, cancel := context.WithTimeout(ctx, requestTimeout)
		page, err := via.api.Pods("").List(listing, options)
		cancel()
		if err != nil {
			return err
		}
		for i := range page.Items {
			e.addUnmet(&page.Items[i])
			if err := e.pods.Add(&page.Items[i]); err != nil {
				return err
			}
		}
		if options.Continue = page.Continue; options.Continue == "" {
			return nil
		}
	}
}

// nodeLoss adds nothing for a single node: its owner knows what its loss costs.
func (v *verdict) nodeLoss() {
	switch {
	case v.nodesErr != nil:
		v.unknown("cluster", v.nodesErr, "spread", "capacity")
	case v.podsErr != nil:
		v.unknown("cluster", v.podsErr, "spread", "capacity")
	case len(v.nodes) > 1:
		v.spreadOfReplicas()
		v.spareCapacity()
		v.hostPaths()
	}
}

func (v *verdict) spreadOfReplicas() {
	concentrated, spread, single := v.pods.Spread()
	if len(concentrated) == 0 {
		text := fmt.Sprintf("no workload has all of several replicas on one node; %d are on several nodes", spread)
		if single > 0 {
			text += fmt.Sprintf(", and %d with one replica would be down until it is replaced", single)
		}
		v.Check("spread", "cluster").OK(text)
	}
	for _, c := range concentrated[:min(len(concentrated), maxLosses)] {
		remedy := "no other node can take its pods: check its node selector, affinity and tolerations, and nodes that are down or cordoned"
		switch {
		case c.Movable && c.Keep != "":
			remedy = fmt.Sprintf("add a replica, which another node can take. Pod %s is not moved, because %s", c.Pod, c.Keep)
		case c.Movable:
			remedy = fmt.Sprintf("move one: sheepctl delete pod -n %s %s. If it returns, check its volumes and affinity, or add topologySpreadConstraints for %s",
				c.Workload.Namespace, c.Pod, corev1.LabelHostname)
		}
		v.Check("spread", c.Workload.String()).Add(finding.Warning, fmt.Sprintf("all %d replicas are on node %s, and would be lost with it", c.Replicas, c.Node), remedy)
	}
	if len(concentrated) > maxLosses {
		v.Check("spread", "cluster").Add(finding.Warning, fmt.Sprintf("%d more workloads have all replicas on one node", len(concentrated)-maxLosses),
			"spread the workloads that are listed, then run doctor again")
	}
}

func (v *verdict) spareCapacity() {
	const remedy = "add a node, or lower the requests or replicas of workloads"
	shortages, pinned := v.pods.Capacity(maxLosses + 1)
	if len(shortages) == 0 {
		text := "if any one node is lost, the others have the capacity for its pods"
		if pinned > 0 {
			text += fmt.Sprintf("; not counting %d pod(s) that no other node is allowed to take", pinned)
		}
		v.Check("capacity", "cluster").OK(text)
	}
	for _, s := range shortages[:min(len(shortages), maxLosses)] {
		var lacking []string
		for _, name := range slices.Sorted(maps.Keys(s.Requests)) {
			lacking = append(lacking, fmt.Sprintf("%s=%s", name, new(s.Requests[name])))
		}
		c, text := v.Check("capacity", "node/"+s.Node), fmt.Sprintf("if it is lost, %d pod(s) of %s would stay Pending: ", s.Pods, some(s.Workloads))
		if len(lacking) == 0 {
			c.Add(finding.Warning, text+"no other node is available to them", "repair or uncordon the other nodes, or add one")
		} else {
			c.Add(finding.Warning, text+"they request "+strings.Join(lacking, ", ")+", which no other node has free", remedy)
		}
	}
	if len(shortages) > maxLosses {
		v.Check("capacity", "cluster").Add(finding.Warning, "the pods of further nodes would not fit on the others either", remedy)
	}
}

func (v *verdict) hostPaths() {
	paths := v.pods.HostPaths()
	for _, p := range paths[:min(len(paths), maxLosses)] {
		v.Check("hostpath", p.Workload.String()).Add(finding.Warning,
			fmt.Sprintf("its hostPath %s stays on node %s, but after an eviction or a rollout its pod may start on another node", p.Path, p.Node),
			fmt.Sprintf(`use a claim, or a nodeSelector for %s. If the pod needs nothing that is in that path, give its template the annotation %s: "true"`,
				corev1.LabelHostname, wire.AnnotationRebalance))
	}
	if len(paths) > maxLosses {
		v.Check("hostpath", "cluster").Add(finding.Warning, fmt.Sprintf("%d more workloads may leave a hostPath behind", len(paths)-maxLosses),
			"correct the workloads that are listed, then run doctor again")
	}
}
