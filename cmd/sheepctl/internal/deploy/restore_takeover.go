package deploy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strconv"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/handover"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/pending"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/succession"
)

// takeOver runs once all listed machines have joined. The pods of a lost node are bound to it until
// the last step, so none starts before its node has its labels, images and volumes.
func (t *restore) takeOver(ctx context.Context) error {
	nodes, err := t.nodeList(ctx)
	if err != nil {
		return err
	}
	epoch, err := pending.Epoch(nodes)
	if err != nil {
		return err
	}
	if epoch <= t.backup.Header.Epoch {
		return fmt.Errorf("the requests of %s reach a cluster that was not restored: check its setting advertise", t.first().host.label)
	}
	if t.Confirm {
		confirm := t.first().sheepctl("cluster", "confirm-restore", "--server=https://"+t.first().joined.Address)
		if _, err := t.first().host.output(ctx, confirm...); err != nil {
			return err
		}
		t.say("the restore is confirmed")
	}
	t.confirmed = t.Confirm || slices.ContainsFunc(nodes.Items, func(n corev1.Node) bool {
		return n.Annotations[wire.AnnotationRestoreEpoch] == strconv.FormatUint(epoch, 10)
	})
	t.x.tentative = !t.confirmed
	var dead []*corev1.Node
	for _, old := range slices.Sorted(maps.Keys(t.x.heirs)) {
		i := slices.IndexFunc(nodes.Items, func(n corev1.Node) bool { return n.Name == old })
		if i < 0 || t.x.heirs[old].name() == old {
			continue
		}
		if t.responds(ctx, old) {
			t.say("warning: node %s has returned, so it keeps its part", old)
			delete(t.x.heirs, old)
			continue
		}
		dead = append(dead, &nodes.Items[i])
		if t.succeeds(old, t.x.heirs[old]) {
			if err := t.x.giveRole(ctx, old, succession.RoleOf(&nodes.Items[i], t.saved.Drivers)); err != nil {
				return err
			}
		}
	}
	if err := t.allowVIPs(ctx, epoch); err != nil {
		return err
	}
	if err := t.followSwitches(ctx, epoch); err != nil {
		return err
	}
	if err := t.x.moveVolumes(ctx, hasHeir); err != nil {
		return err
	}
	if err := steps(ctx, t.askKeepers, t.findLostMembers, t.x.fillVolumes); err != nil || len(t.x.heirs) == 0 {
		return err
	}
	if err := steps(ctx, t.restoreImages, t.x.repin, t.fillReplicas); err != nil {
		return err
	}
	for _, node := range dead {
		if err := t.removeNode(ctx, node); err != nil {
			return err
		}
	}
	return t.replacePods(ctx)
}

func (t *restore) responds(ctx context.Context, node string) bool { return t.ping(ctx, node) == nil }

func (t *restore) allowVIPs(ctx context.Context, epoch uint64) error {
	if !t.decided.MayOwnVIPs {
		return nil
	}
	return each(t.services(func(s *service) bool { return s.role == layout.Agent && listed(s) }), func(s *service) error {
		return t.first().annotate(ctx, nodesPath+"/"+s.name(), handover.MayOwnVIPs, fmt.Sprint(epoch))
	})
}

// removeNode keeps a node whose CSI volumes cannot be detached yet: only its Node can release them.
func (t *restore) removeNode(ctx context.Context, node *corev1.Node) error {
	held, err := heldVolumes(ctx, t.run, node.Name)
	switch {
	case err != nil:
		return err
	case len(held) > 0 && !t.confirmed:
		t.x.missing = append(t.x.missing, fmt.Sprintf("node %s stays, because its CSI volumes cannot move before the restore is confirmed: %s", node.Name, some(held)))
		t.kept = append(t.kept, node.Name)
		return cordon(ctx, t.run, node.Name, "sheepctl", true)
	case len(held) > 0:
		if err := releaseVolumes(ctx, t.run, node.Name); err != nil {
			return err
		}
	}
	return deleteNode(ctx, t.run, node)
}

// replacePods does not wait for the cluster to notice that the pods have no node.
func (t *restore) replacePods(ctx context.Context) error {
	first, gone := t.first(), t.x.successors()
	maps.DeleteFunc(gone, func(old, next string) bool { return old == next || slices.Contains(t.kept, old) })
	pods, err := listOf[corev1.Pod](ctx, first, podsPath)
	if err != nil {
		return err
	}
	for _, p := range slices.DeleteFunc(pods, func(p corev1.Pod) bool { return gone[p.Spec.NodeName] == "" }) {
		options := metav1.DeleteOptions{GracePeriodSeconds: new(int64), Preconditions: &metav1.Preconditions{UID: &p.UID}}
		err := first.call(ctx, http.MethodDelete, podsIn(p.Namespace)+"/"+p.Name, options, nil)
		if unlessAbsent(err) != nil && !apierrors.IsConflict(err) {
			return err
		}
	}
	for i := range t.saved.Pods {
		old := &t.saved.Pods[i]
		pod := succession.Recreated(old, gone)
		if pod == nil || gone[old.Spec.NodeName] == "" {
			continue
		}
		if err := first.post(ctx, podsIn(pod.Namespace), pod); err != nil && !apierrors.IsAlreadyExists(err) {
			t.x.missing = append(t.x.missing, fmt.Sprintf("pod %s/%s cannot be created again: %v", pod.Namespace, pod.Name, err))
		}
	}
	return ctx.Err()
}

// prove waits for what the backup's cluster had, and returns what is missing.
func (t *restore) prove(ctx context.Context) error {
	x, long, short := t.x, t.Timeout, min(t.Timeout, vipTimeout)
	if !slices.ContainsFunc(t.hosts, func(h *host) bool { return listed(h.services[layout.Agent]) }) {
		long = short // only workers that return by themselves can run pods
	}
	err := errors.Join(
		x.prove(ctx, "the volumes", t.Timeout, x.checkVolumes),
		x.prove(ctx, "the replicated volumes", t.Timeout, t.checkReplicas),
		x.prove(ctx, "the copies of replicated volumes", long, t.checkCopies),
		x.prove(ctx, "the workloads", long, func(ctx context.Context) ([]result, error) {
			return x.checkWorkloads(ctx, t.saved.Pods, t.believer(ctx))
		}),
		x.prove(ctx, "the API", short, t.checkAPIAddress),
		x.prove(ctx, "the VIPs", short, t.checkVIPs),
		x.prove(ctx, "the sites", short, func(ctx context.Context) ([]result, error) { return x.checkSites(ctx, t.saved.Sites) }),
	)
	t.show(x.members.planDistances(x.filled))
	if len(t.saved.Grants) > 0 {
		t.say("%s", t.grantWarning())
	}
	return cmp.Or(err, listMissing("the servers are restored, but this is missing:", slices.Concat(x.lost, x.missing)))
}

// believer tells the pods whose status is current from those that only the backup calls ready.
func (t *restore) believer(ctx context.Context) func(*corev1.Pod) bool {
	responds := map[string]bool{}
	for _, s := range t.services(func(s *service) bool { return s.role == layout.Agent && listed(s) }) {
		responds[s.name()] = true
	}
	return func(pod *corev1.Pod) bool {
		node := pod.Spec.NodeName
		mustRestart := t.x.heirs[node] != nil || slices.ContainsFunc(wire.PersistentClaims(pod), func(claim string) bool {
			return t.x.absent[pod.Namespace+"/"+claim]
		})
		if mustRestart && unchangedSince(t.saved.Pods, pod) {
			return false
		}
		if _, asked := responds[node]; !asked {
			responds[node] = t.responds(ctx, node)
		}
		return responds[node]
	}
}

// checkVIPs wants a living owner for each VIP that had one, and the API at the cluster's.
func (t *restore) checkVIPs(ctx context.Context) (results []result, err error) {
	if !slices.ContainsFunc(t.saved.Services, func(s corev1.Service) bool { return s.Annotations[wire.AnnotationVIPOwner] != "" }) && !vipOf(t.first().settings).IsValid() {
		return nil, nil
	}
	services, err := t.serviceList(ctx)
	if err != nil {
		return nil, err
	}
	hint := ""
	if !t.confirmed && !t.decided.MayOwnVIPs {
		hint = ". New nodes own no VIP until the restore is confirmed"
	}
	for i := range services {
		s := &services[i]
		had := slices.ContainsFunc(t.saved.Services, func(old corev1.Service) bool {
			return old.UID == s.UID && old.Annotations[wire.AnnotationVIPOwner] != ""
		})
		if !had || s == ingressService(services) { // the sites and the API show whether that one works
			continue
		}
		subject, owner := "the VIP of the Service "+s.Namespace+"/"+s.Name, s.Annotations[wire.AnnotationVIPOwner]
		if owner != "" && t.responds(ctx, owner) {
			results = append(results, newResult(subject, proved, "is on node %s", owner))
		} else {
			results = append(results, newResult(subject, awaited, "has no owner%s", hint))
		}
	}
	if ip := vipOf(t.first().settings); ip.IsValid() && !t.vipWorks {
		err := verifyVIP(ctx, t.run, ip) // which prints the evidence
		if t.vipWorks = err == nil; err != nil {
			results = append(results, newResult("the API", awaited, "does not respond at the VIP %s: %v%s", ip, err, hint))
		}
	}
	return results, nil
}
