// Package pending finds the work that waits for an administrator: a restore that is not
// confirmed, or the removal of a machine that is not finished. It does no I/O.
package pending

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/base/words"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/consensus"
	"github.com/shepherd-project/shepherd/fsm"
)

// Task is something that does not finish by itself.
type Task struct {
	// Kind is restore, rollback, removal or out-of-service.
	Kind    string `json:"kind"`
	Message string `json:"message"`
	Remedy  string `json:"remedy"`
}

// KindRollback is also a Node condition, which doctor reports with the others.
const KindRollback = "rollback"

// Epoch is the restore epoch of the cluster that returned the list.
func Epoch(nodes *corev1.NodeList) (uint64, error) {
	revision, err := strconv.ParseUint(nodes.ResourceVersion, 10, 64)
	if err != nil {
		return 0, fmt.Errorf("the cluster's revision: %w", err)
	}
	return revision >> fsm.EpochBits, nil
}

// RolledBack reports whether the node has noticed a rollback of the servers' data.
func RolledBack(node corev1.Node) bool { return hasCondition(node, "ClusterRolledBack") }

func hasCondition(node corev1.Node, kind corev1.NodeConditionType) bool {
	return slices.ContainsFunc(node.Status.Conditions, func(c corev1.NodeCondition) bool {
		return c.Type == kind && c.Status == corev1.ConditionTrue
	})
}

// Find lists the tasks of a cluster in the given restore epoch.
func Find(epoch uint64, nodes []corev1.Node, removals []Removal) (tasks []Task) {
	if names := unconfirmed(epoch, nodes); names != "" {
		tasks = append(tasks, Task{"restore", "the cluster was restored or recovered, and that is not confirmed for " + names +
			". Pods that the cluster does not know keep running there, and CSI volumes stay attached. " +
			"Until its first confirmation, the cluster runs no CronJobs after a restore, uploads no backups, orders no certificates, and may give new nodes no VIPs",
			"check the workloads, then run `sheepctl cluster confirm-restore`"})
	}
	if names := matching(nodes, RolledBack); names != "" {
		tasks = append(tasks, Task{KindRollback, "the servers' data was rolled back to an older copy, so no new pods start on " + names,
			"to accept the older state, run `sheepctl cluster confirm-restore`"})
	}
	for _, r := range removals {
		if !r.Finished {
			tasks = append(tasks, Task{"removal", "the removal of " + r.Name + " is not finished", "run `" + r.Command() + "` again, with the same flags"})
		}
	}
	if names := matching(nodes, backInService); names != "" {
		all := strings.Join(namesOf(nodes, backInService), " ")
		tasks = append(tasks, Task{"out-of-service", "the out-of-service taint keeps pods off " + names + ", although Ready again",
			"run `sheepctl taint node " + all + " " + corev1.TaintNodeOutOfService + "-`"})
	}
	return tasks
}

// unconfirmed leaves out the nodes that were added after the confirmation. A Node that is newer
// than the restore may still have older pods, if its machine joined after the backup.
func unconfirmed(epoch uint64, nodes []corev1.Node) string {
	if epoch == 0 {
		return ""
	}
	confirmed := func(n corev1.Node) bool {
		return n.Annotations[wire.AnnotationRestoreEpoch] == strconv.FormatUint(epoch, 10)
	}
	begun := slices.ContainsFunc(nodes, confirmed)
	return matching(nodes, func(n corev1.Node) bool {
		return !confirmed(n) && (!begun || consensus.NextEpoch(0, n.CreationTimestamp.Time) <= epoch)
	})
}

func backInService(n corev1.Node) bool {
	return wire.HealthOf(&n) != wire.NodeDown &&
		slices.ContainsFunc(n.Spec.Taints, func(t corev1.Taint) bool { return t.Key == corev1.TaintNodeOutOfService })
}

func namesOf(nodes []corev1.Node, match func(corev1.Node) bool) (names []string) {
	for _, n := range nodes {
		if match(n) {
			names = append(names, n.Name)
		}
	}
	return names
}

// matching names the first few nodes that match, or returns "".
func matching(nodes []corev1.Node, match func(corev1.Node) bool) string {
	names := namesOf(nodes, match)
	const most = 5
	switch {
	case len(names) == 0:
		return ""
	case len(names) == 1:
		return "node " + names[0]
	}
	return "nodes " + words.Some(names, most)
}
