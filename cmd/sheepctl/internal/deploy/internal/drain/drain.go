// Package drain takes the pods off a node: it says what that costs, keeps the majorities of sets, evicts, and deletes the node.
package drain

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	k8slabels "k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/health/findings"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/access"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/dialogue"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/machine"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/objects"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/session"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/site"
)

// Of asks the findings what a drain of the node would cost now.
func Of(ctx context.Context, r *session.Connection, node string) (findings.Drain, error) {
	nodes, errNodes := r.Nodes(ctx)
	pods, errPods := r.Pods(ctx)
	volumes, errVolumes := machine.ListOf[corev1.PersistentVolume](ctx, r.First(), objects.VolumesPath)
	if err := cmp.Or(errNodes, errPods, errVolumes); err != nil {
		return findings.Drain{}, err
	}
	return findings.DrainOf(node, nodes, pods, volumes)
}

// PlanEvictions says what any drain costs.
func PlanEvictions(node string, d findings.Drain) (p dialogue.Plan) {
	dialogue.About(d.Unowned, p.Cost, "these pods of node %[2]s may be deleted, and no controller will replace them: %[1]s", node)
	dialogue.About(d.EmptyDir, p.Cost, "these pods of node %[2]s may lose the data in their emptyDir volumes: %[1]s", node)
	dialogue.About(d.Interrupted, p.Outage, "these pods have no other replica, and are down while they move from node %[2]s: %[1]s", node)
	dialogue.About(d.Moved, p.Say, "these pods move from node %[2]s, which cuts long connections to them: %[1]s", node)
	return p
}

// Cordon names a field manager, which tells whose cordon it is.
func Cordon(ctx context.Context, r *session.Connection, node, manager string, on bool) error {
	patch := map[string]any{"spec": map[string]any{"unschedulable": map[bool]any{true: true, false: nil}[on]}}
	return r.First().Patch(ctx, objects.NodesPath+"/"+node+"?fieldManager="+manager, patch)
}

// GiveUpHostPaths lets the successors of these pods start on other nodes. It is for a node that leaves for good:
// they would wait for it, and a PodDisruptionBudget would then refuse the next eviction.
func GiveUpHostPaths(ctx context.Context, r *session.Connection, pods []string) error {
	for _, pod := range pods {
		namespace, name, _ := strings.Cut(pod, "/")
		err := r.First().Annotate(ctx, objects.PodsIn(namespace)+"/"+name, wire.AnnotationRebalance, "true")
		if machine.UnlessAbsent(err) != nil {
			return fmt.Errorf("release pod %s from its hostPath: %w", pod, err)
		}
	}
	return nil
}

// Evict respects PodDisruptionBudgets, and waits until the pods are gone.
func Evict(ctx context.Context, r *session.Connection, node string, names []string) error {
	original := map[string]types.UID{} // a StatefulSet gives the name to the next pod
	return r.Await(ctx, r.Timeout, 1, func() error {
		pods, left := machine.ListOf[corev1.Pod](ctx, r.First(), objects.PodsPath+"?fieldSelector=spec.nodeName%3D"+node)
		for _, p := range pods {
			name := objects.NameOf(&p)
			original[name] = cmp.Or(original[name], p.UID)
			if !slices.Contains(names, name) || original[name] != p.UID {
				continue
			}
			eviction := policyv1.Eviction{
				TypeMeta:      metav1.TypeMeta{APIVersion: "policy/v1", Kind: "Eviction"},
				ObjectMeta:    metav1.ObjectMeta{Namespace: p.Namespace, Name: p.Name},
				DeleteOptions: &metav1.DeleteOptions{Preconditions: &metav1.Preconditions{UID: &p.UID}},
			}
			err := r.First().Post(ctx, objects.PodsIn(p.Namespace)+"/"+p.Name+"/eviction", eviction)
			if machine.UnlessAbsent(err) != nil {
				left = errors.Join(left, fmt.Errorf("pod %s may not stop yet: %w", name, err))
			} else {
				left = errors.Join(left, fmt.Errorf("pod %s is stopping", name))
			}
		}
		return left
	})
}

// CheckBudgets fails unless the pods may stop together. The failure is permanent if they never may.
func CheckBudgets(ctx context.Context, r *session.Connection, names []string) error {
	pods, errPods := r.Pods(ctx)
	budgets, err := machine.ListOf[policyv1.PodDisruptionBudget](ctx, r.First(), "/apis/policy/v1/poddisruptionbudgets")
	err = cmp.Or(err, errPods)
	for _, b := range budgets {
		selector, invalid := metav1.LabelSelectorAsSelector(b.Spec.Selector)
		if invalid != nil {
			return invalid
		}
		stopping := dialogue.Collect(pods, func(p corev1.Pod) (string, bool) {
			selected := p.Namespace == b.Namespace && selector.Matches(k8slabels.Set(p.Labels))
			return objects.NameOf(&p), selected && wire.PodReady(&p) && slices.Contains(names, objects.NameOf(&p))
		})
		if len(stopping) <= int(b.Status.DisruptionsAllowed) {
			continue
		}
		err = fmt.Errorf("the PodDisruptionBudget %s/%s does not let these pods stop: %s", b.Namespace, b.Name, dialogue.Some(stopping))
		if len(stopping) > int(b.Status.ExpectedPods-b.Status.DesiredHealthy) {
			return dialogue.Permanent(fmt.Errorf("%w. They cannot move, so relax the budget, or add replicas on other nodes", err))
		}
	}
	return err
}

// Entrances are the ways by which visitors reach one node.
type Entrances struct {
	VIPs  []string // the Services whose VIPs it owns
	Sites []string // the names that lead to its own addresses
	Err   error    // why the lists may be incomplete
}

func EntrancesOf(ctx context.Context, r *session.Connection, node *corev1.Node) Entrances {
	vips, errVIPs := VIPsOf(ctx, r, node.Name)
	sites, errSites := access.ListSites(ctx, r)
	names := dialogue.Collect(sites, func(s site.Site) (string, bool) {
		return s.Name(), slices.ContainsFunc(access.LookUp(ctx, s.Name()), func(a string) bool { return slices.Contains(objects.AddressesOf(node), a) })
	})
	return Entrances{VIPs: vips, Sites: slices.Compact(names), Err: cmp.Or(errVIPs, errSites)}
}

// PlanEntrances says what visitors lose while a node is away.
func PlanEntrances(node string, e Entrances) (p dialogue.Plan) {
	dialogue.About(e.VIPs, p.Outage, "the VIPs of these Services leave node %[2]s, which cuts long connections to them: %[1]s", node)
	dialogue.About(e.Sites, p.Outage, "the names of these sites lead to node %[2]s, and fail there while it is away: %[1]s. "+
		"A VIP avoids that: `sheepctl cluster up --vip`", node)
	return p
}

func VIPsOf(ctx context.Context, r *session.Connection, node string) ([]string, error) {
	services, err := r.ServiceList(ctx)
	return dialogue.Collect(services, func(s corev1.Service) (string, bool) {
		return s.Namespace + "/" + s.Name, s.Annotations[wire.AnnotationVIPOwner] == node
	}), err
}
