package deploy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	k8slabels "k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/api/findings"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/site"
)

// drainOf asks the findings what a drain of the node would cost now.
func drainOf(ctx context.Context, r *run, node string) (findings.Drain, error) {
	nodes, errNodes := r.nodes(ctx)
	pods, errPods := r.pods(ctx)
	volumes, errVolumes := listOf[corev1.PersistentVolume](ctx, r.first(), volumesPath)
	if err := cmp.Or(errNodes, errPods, errVolumes); err != nil {
		return findings.Drain{}, err
	}
	return findings.DrainOf(node, nodes, pods, volumes)
}

// planEvictions says what any drain costs.
func planEvictions(node string, d findings.Drain) (p plan) {
	about(d.Unowned, p.cost, "these pods of node %[2]s may be deleted, and no controller will replace them: %[1]s", node)
	about(d.EmptyDir, p.cost, "these pods of node %[2]s may lose the data in their emptyDir volumes: %[1]s", node)
	about(d.Interrupted, p.outage, "these pods have no other replica, and are down while they move from node %[2]s: %[1]s", node)
	about(d.Moved, p.say, "these pods move from node %[2]s, which cuts long connections to them: %[1]s", node)
	return p
}

// cordon names a field manager, which tells whose cordon it is.
func cordon(ctx context.Context, r *run, node, manager string, on bool) error {
	patch := map[string]any{"spec": map[string]any{"unschedulable": map[bool]any{true: true, false: nil}[on]}}
	return r.first().patch(ctx, nodesPath+"/"+node+"?fieldManager="+manager, patch)
}

// evict respects PodDisruptionBudgets, and waits until the pods are gone.
func evict(ctx context.Context, r *run, node string, names []string) error {
	original := map[string]types.UID{} // a StatefulSet gives the name to the next pod
	return r.await(ctx, r.Timeout, 1, func() error {
		pods, left := listOf[corev1.Pod](ctx, r.first(), podsPath+"?fieldSelector=spec.nodeName%3D"+node)
		for _, p := range pods {
			name := nameOf(&p)
			original[name] = cmp.Or(original[name], p.UID)
			if !slices.Contains(names, name) || original[name] != p.UID {
				continue
			}
			eviction := policyv1.Eviction{
				TypeMeta:      metav1.TypeMeta{APIVersion: "policy/v1", Kind: "Eviction"},
				ObjectMeta:    metav1.ObjectMeta{Namespace: p.Namespace, Name: p.Name},
				DeleteOptions: &metav1.DeleteOptions{Preconditions: &metav1.Preconditions{UID: &p.UID}},
			}
			err := r.first().post(ctx, podsIn(p.Namespace)+"/"+p.Name+"/eviction", eviction)
			if unlessAbsent(err) != nil {
				left = errors.Join(left, fmt.Errorf("pod %s may not stop yet: %w", name, err))
			} else {
				left = errors.Join(left, fmt.Errorf("pod %s is stopping", name))
			}
		}
		return left
	})
}

// checkBudgets fails unless the pods may stop together. The failure is permanent if they never may.
func checkBudgets(ctx context.Context, r *run, names []string) error {
	pods, errPods := r.pods(ctx)
	budgets, err := listOf[policyv1.PodDisruptionBudget](ctx, r.first(), "/apis/policy/v1/poddisruptionbudgets")
	err = cmp.Or(err, errPods)
	for _, b := range budgets {
		selector, invalid := metav1.LabelSelectorAsSelector(b.Spec.Selector)
		if invalid != nil {
			return invalid
		}
		stopping := collect(pods, func(p corev1.Pod) (string, bool) {
			selected := p.Namespace == b.Namespace && selector.Matches(k8slabels.Set(p.Labels))
			return nameOf(&p), selected && wire.PodReady(&p) && slices.Contains(names, nameOf(&p))
		})
		if len(stopping) <= int(b.Status.DisruptionsAllowed) {
			continue
		}
		err = fmt.Errorf("the PodDisruptionBudget %s/%s does not let these pods stop: %s", b.Namespace, b.Name, some(stopping))
		if len(stopping) > int(b.Status.ExpectedPods-b.Status.DesiredHealthy) {
			return permanent(fmt.Errorf("%w. They cannot move, so relax the budget, or add replicas on other nodes", err))
		}
	}
	return err
}

// entrances are the ways by which visitors reach one node.
type entrances struct {
	vips  []string // the Services whose VIPs it owns
	sites []string // the names that lead to its own addresses
	err   error    // why the lists may be incomplete
}

func entrancesOf(ctx context.Context, r *run, node *corev1.Node) entrances {
	vips, errVIPs := vipsOf(ctx, r, node.Name)
	sites, errSites := listSites(ctx, r)
	names := collect(sites, func(s site.Site) (string, bool) {
		return s.Name(), slices.ContainsFunc(lookUp(ctx, s.Name()), func(a string) bool { return slices.Contains(addressesOf(node), a) })
	})
	return entrances{vips: vips, sites: slices.Compact(names), err: cmp.Or(errVIPs, errSites)}
}

// planEntrances says what visitors lose while a node is away.
func planEntrances(node string, e entrances) (p plan) {
	about(e.vips, p.outage, "the VIPs of these Services leave node %[2]s, which cuts long connections to them: %[1]s", node)
	about(e.sites, p.outage, "the names of these sites lead to node %[2]s, and fail there while it is away: %[1]s. "+
		"A VIP avoids that: `sheepctl cluster up --vip`", node)
	return p
}

func vipsOf(ctx context.Context, r *run, node string) ([]string, error) {
	services, err := r.serviceList(ctx)
	return collect(services, func(s corev1.Service) (string, bool) {
		return s.Namespace + "/" + s.Name, s.Annotations[wire.AnnotationVIPOwner] == node
	}), err
}
