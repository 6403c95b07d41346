package deploy

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// cordonManager is the field manager of this command's cordon. An uncordon ends its ownership, so an
// administrator's later cordon is not taken for it.
const cordonManager = "sheepctl-reboot"

// ownsCordon falls back on the progress, because servers up to v0.4.0 record no manager for a patch.
func (p *rebootProgress) ownsCordon(node *corev1.Node) bool {
	var managers []string
	for _, e := range node.ManagedFields {
		var fields map[string]map[string]any
		if e.FieldsV1 != nil && json.Unmarshal(e.FieldsV1.GetRawBytes(), &fields) == nil && fields["f:spec"]["f:unschedulable"] != nil {
			managers = append(managers, e.Manager)
		}
	}
	return node.Spec.Unschedulable && (slices.Contains(managers, cordonManager) || len(managers) == 0 && p.Cordoned)
}

func (t *rebootTarget) cordonNote() string {
	if !t.Cordoned {
		return ""
	}
	return fmt.Sprintf(". Node %s is cordoned; to give up, run `sheepctl uncordon %[1]s`", t.agent.name())
}

func (b *reboot) node(ctx context.Context, t *rebootTarget) (*corev1.Node, error) {
	var node corev1.Node
	return &node, b.first().get(ctx, "/api/v1/nodes/"+t.agent.name(), &node)
}

// activePods lists those of all nodes that have not finished and are not being deleted.
func (b *reboot) activePods(ctx context.Context) ([]corev1.Pod, error) {
	var list corev1.PodList
	err := b.first().get(ctx, "/api/v1/pods", &list)
	return slices.DeleteFunc(list.Items, func(p corev1.Pod) bool {
		return p.DeletionTimestamp != nil || p.Status.Phase == corev1.PodSucceeded || p.Status.Phase == corev1.PodFailed
	}), err
}

// whyNoDrain is "" if a drain is of use.
func (b *reboot) whyNoDrain(ctx context.Context, t *rebootTarget) (string, error) {
	nodes, err := b.nodeList(ctx)
	if err != nil {
		return "", err
	}
	name := t.agent.name()
	switch i := slices.IndexFunc(nodes.Items, func(n corev1.Node) bool { return n.Name == name }); {
	case i < 0:
		return "", fmt.Errorf("the cluster has no node %s: leave %s out", name, t.label)
	case len(nodes.Items) == 1:
		return "it is the only node", nil
	case t.agent.running == "":
		return "its agent does not run", nil
	case !isReady(nodes.Items[i]) && b.pingAgents(ctx, t.agent) != nil:
		return "its agent does not respond", nil
	}
	return "", nil
}

// planDrain says what the eviction of a node's pods loses.
func (b *reboot) planDrain(ctx context.Context, t *rebootTarget) error {
	if t.agent == nil {
		return nil
	}
	why, errNodes := b.whyNoDrain(ctx, t)
	pods, errPods := b.activePods(ctx)
	if err := errors.Join(errNodes, errPods); err != nil {
		return err
	}
	var all, bare, scratch []string
	for _, p := range pods {
		name, owner := p.Namespace+"/"+p.Name, metav1.GetControllerOf(&p)
		if p.Spec.NodeName != t.agent.name() || owner != nil && owner.Kind == "DaemonSet" {
			continue
		}
		if all = append(all, name); owner == nil {
			bare = append(bare, name)
		}
		if slices.ContainsFunc(p.Spec.Volumes, func(v corev1.Volume) bool { return v.EmptyDir != nil }) {
			scratch = append(scratch, name)
		}
	}
	if why != "" {
		if len(all) > 0 {
			b.cost("%s is not drained, because %s. These pods are down during its reboot: %s", t.label, why, some(all))
		}
		return nil
	}
	t.drains = true
	if len(bare) > 0 {
		b.cost("the drain of %s deletes these pods, and no controller will replace them: %s", t.label, some(bare))
	}
	if len(scratch) > 0 {
		b.cost("the drain of %s deletes the data in the emptyDir volumes of these pods: %s", t.label, some(scratch))
	}
	if len(bare) > 0 || b.Yes {
		t.drainFlags = []string{"--force"}
	}
	b.dropsScratch = b.dropsScratch || len(scratch) > 0 || b.Yes
	return nil
}

func (b *reboot) drain(ctx context.Context, t *rebootTarget) error {
	if t.agent == nil {
		return b.saveProgress(ctx, t)
	}
	pods, errPods := b.activePods(ctx)
	node, errNode := b.node(ctx, t)
	if err := errors.Join(errPods, errNode); err != nil {
		return err
	}
	if t.At.IsZero() { // else the pods have left already
		t.Unready = unreadyByOwner(pods, node.Name)
	}
	t.Cordoned = t.drains && !node.Spec.Unschedulable || t.ownsCordon(node)
	if err := b.saveProgress(ctx, t); err != nil || !t.drains {
		return err
	}
	first := b.first()
	if !node.Spec.Unschedulable {
		if err := first.run(ctx, "patch", "node", node.Name, "--type=merge", "--field-manager="+cordonManager, `--patch={"spec":{"unschedulable":true}}`); err != nil {
			return err
		}
	}
	t.say("draining node %s", node.Name)
	args := slices.Concat([]string{"drain", node.Name, "--ignore-daemonsets", fmt.Sprint("--delete-emptydir-data=", b.dropsScratch), "--timeout=" + b.Timeout.String()}, t.drainFlags)
	return first.host.do(ctx, nil, `"$@" 2>&1 || { echo "the drain did not finish, so the machine was not rebooted" >&2; exit 1; }`, first.command(args...)...)
}

func (b *reboot) uncordon(ctx context.Context, t *rebootTarget) error {
	if t.agent == nil {
		return nil
	}
	node, err := b.node(ctx, t)
	switch {
	case err != nil:
		return err
	case !node.Spec.Unschedulable:
		t.Cordoned = false
		return nil
	case !t.ownsCordon(node):
		t.say("node %s stays cordoned, because somebody else has cordoned it", node.Name)
		t.Cordoned, t.Unready = false, nil // pods that need this node cannot return
		return nil
	}
	t.say("uncordoning node %s", node.Name)
	if err := b.first().run(ctx, "uncordon", node.Name); err != nil {
		return err
	}
	t.Cordoned = false
	return nil
}

// awaitPods keeps the next machine from taking a workload's second replica while the first is starting.
func (b *reboot) awaitPods(ctx context.Context, t *rebootTarget) error {
	if len(t.Unready) == 0 {
		return nil
	}
	var late []string
	err := b.await(ctx, b.Timeout, stablePolls, func() error {
		pods, err := b.activePods(ctx)
		if late = nil; err != nil {
			return err
		}
		if late = lessReady(pods, t.Unready); len(late) > 0 {
			return fmt.Errorf("these have fewer ready pods than before the drain of %s: %s", t.label, some(late))
		}
		return nil
	})
	if err == nil || ctx.Err() != nil || len(late) == 0 {
		return err
	}
	t.Done = true // the cause may be another, so the user decides
	return errors.Join(fmt.Errorf("%w\nSee `sheepctl doctor`. The next run does not wait for them again", err), b.saveProgress(ctx, t))
}

// ownerOf is "" for a pod that nothing keeps running.
func ownerOf(p *corev1.Pod) string {
	owner := metav1.GetControllerOf(p)
	if owner == nil || owner.Kind == "Job" {
		return ""
	}
	return owner.Kind + " " + p.Namespace + "/" + owner.Name
}

func countUnready(pods []corev1.Pod) map[string]int {
	counts := map[string]int{}
	for _, p := range pods {
		if !slices.ContainsFunc(p.Status.Conditions, func(c corev1.PodCondition) bool { return c.Type == corev1.PodReady && c.Status == corev1.ConditionTrue }) {
			counts[ownerOf(&p)]++
		}
	}
	return counts
}

// unreadyByOwner counts the pods that are not ready, on any node, of each workload that has a pod on this one.
func unreadyByOwner(pods []corev1.Pod, node string) map[string]int {
	all, own := countUnready(pods), map[string]int{}
	for _, p := range pods {
		if owner := ownerOf(&p); owner != "" && p.Spec.NodeName == node {
			own[owner] = all[owner]
		}
	}
	return own
}

// lessReady names the workloads that have more unready pods than before. Scaling one down is no loss.
func lessReady(pods []corev1.Pod, before map[string]int) []string {
	now := countUnready(pods)
	return slices.DeleteFunc(slices.Sorted(maps.Keys(before)), func(owner string) bool { return now[owner] <= before[owner] })
}
