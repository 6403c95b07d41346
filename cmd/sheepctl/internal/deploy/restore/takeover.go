package restore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/base/input"
	"github.com/shepherd-project/shepherd/api/volume/handover"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/access"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/dialogue"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/drain"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/machine"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/objects"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/transfer"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/session"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/pending"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/succession"
)

// takeOver runs once all listed machines have joined. The pods of a lost node are bound to it until
// the last step, so none starts before its node has its labels, images and volumes.
func (t *restore) takeOver(ctx context.Context) error {
	if t.Rehearse && len(t.x.Heirs) == 0 { // no node can get the volumes
		return nil
	}
	nodes, err := t.NodeList(ctx)
	if err != nil {
		return err
	}
	epoch, err := pending.Epoch(nodes)
	if err != nil {
		return err
	}
	if epoch <= t.backup.Header.Epoch {
		return fmt.Errorf("the requests of %s reach a cluster that was not restored: check its setting advertise", t.First().Host.Label)
	}
	if t.Confirm {
		confirm := t.First().Sheepctl("cluster", "confirm-restore", "--server=https://"+t.First().Joined.Address)
		out, err := t.First().Host.Output(ctx, confirm...)
		if err != nil {
			return err
		}
		t.Say("the restore is confirmed")
		for line := range strings.Lines(out) {
			if strings.HasPrefix(line, "cronjob ") {
				t.Say("%s", input.Printable(strings.TrimSpace(line)))
			}
		}
	}
	t.confirmed = t.Confirm || isConfirmed(nodes.Items, epoch)
	var dead []*corev1.Node
	for _, old := range slices.Sorted(maps.Keys(t.x.Heirs)) {
		i := slices.IndexFunc(nodes.Items, func(n corev1.Node) bool { return n.Name == old })
		if i < 0 || t.x.Heirs[old].Name() == old {
			continue
		}
		if !t.Rehearse && t.responds(ctx, old) {
			t.Say("warning: node %s has returned, so it keeps its part", old)
			delete(t.x.Heirs, old)
			continue
		}
		dead = append(dead, &nodes.Items[i])
		if t.succeeds(old, t.x.Heirs[old]) {
			if err := t.x.GiveRole(ctx, old, succession.RoleOf(&nodes.Items[i], t.saved.Drivers)); err != nil {
				return err
			}
		}
	}
	if err := t.allowVIPs(ctx, epoch); err != nil {
		return err
	}
	if err := t.volumes.followSwitches(ctx, epoch); err != nil {
		return err
	}
	if err := t.volumes.releaseVolumes(ctx); err != nil {
		return err
	}
	if err := t.x.MoveVolumes(ctx, transfer.HasHeir); err != nil {
		return err
	}
	if err := session.Steps(ctx, t.volumes.askKeepers, t.volumes.findLostMembers, t.x.FillVolumes); err != nil || len(t.x.Heirs) == 0 {
		return err
	}
	if err := session.Steps(ctx, t.restoreImages, t.x.Repin, t.volumes.fillReplicas); err != nil {
		return err
	}
	for _, node := range dead {
		if err := t.removeNode(ctx, node); err != nil {
			return err
		}
	}
	return t.replacePods(ctx)
}

func (t *restore) responds(ctx context.Context, node string) bool { return t.Ping(ctx, node) == nil }

func (t *restore) allowVIPs(ctx context.Context, epoch uint64) error {
	if !t.decided.MayOwnVIPs {
		return nil
	}
	return machine.Each(t.Services(func(s *machine.Service) bool { return s.Role == layout.Agent && machine.Listed(s) }), func(s *machine.Service) error {
		return t.First().Annotate(ctx, objects.NodesPath+"/"+s.Name(), handover.MayOwnVIPs, fmt.Sprint(epoch))
	})
}

// removeNode keeps a node whose CSI volumes cannot be detached yet: only its Node can release them.
func (t *restore) removeNode(ctx context.Context, node *corev1.Node) error {
	held, err := drain.HeldVolumes(ctx, t.Connection, node.Name)
	switch {
	case err != nil:
		return err
	case t.Rehearse: // its volumes are the original's business
	case len(held) > 0 && !t.confirmed:
		t.x.Missing = append(t.x.Missing, fmt.Sprintf("node %s stays, because its CSI volumes cannot move before the restore is confirmed: %s", node.Name, dialogue.Some(held)))
		t.kept = append(t.kept, node.Name)
		return drain.Cordon(ctx, t.Connection, node.Name, "sheepctl", true)
	case len(held) > 0:
		if err := drain.ReleaseVolumes(ctx, t.Connection, node.Name); err != nil {
			return err
		}
	}
	return drain.DeleteNode(ctx, t.Connection, node)
}

// replacePods does not wait for the cluster to notice that the pods have no node.
func (t *restore) replacePods(ctx context.Context) error {
	first, gone := t.First(), t.x.Successors()
	maps.DeleteFunc(gone, func(old, next string) bool { return old == next || slices.Contains(t.kept, old) })
	pods, err := machine.ListOf[corev1.Pod](ctx, first, objects.PodsPath)
	if err != nil {
		return err
	}
	for _, p := range slices.DeleteFunc(pods, func(p corev1.Pod) bool { return gone[p.Spec.NodeName] == "" }) {
		options := metav1.DeleteOptions{GracePeriodSeconds: new(int64), Preconditions: &metav1.Preconditions{UID: &p.UID}}
		err := first.Call(ctx, http.MethodDelete, objects.PodsIn(p.Namespace)+"/"+p.Name, options, nil)
		if machine.UnlessAbsent(err) != nil && !apierrors.IsConflict(err) {
			return err
		}
	}
	for i := range t.saved.Pods {
		old := &t.saved.Pods[i]
		pod := succession.Recreated(old, gone)
		if pod == nil || gone[old.Spec.NodeName] == "" {
			continue
		}
		if err := first.Post(ctx, objects.PodsIn(pod.Namespace), pod); err != nil && !apierrors.IsAlreadyExists(err) {
			t.x.Missing = append(t.x.Missing, fmt.Sprintf("pod %s/%s cannot be created again: %v", pod.Namespace, pod.Name, err))
		}
	}
	return ctx.Err()
}

// proveWorkloads waits for the volumes, and for as many ready pods as are given. It notes what is missing.
func (t *restore) proveWorkloads(ctx context.Context, expected []corev1.Pod) error {
	x, long := t.x, t.Timeout
	if !slices.ContainsFunc(t.Hosts, func(h *machine.Host) bool { return machine.Listed(h.Services[layout.Agent]) }) {
		long = min(long, access.VIPTimeout) // only workers that return by themselves can run pods
	}
	return errors.Join(
		x.Prove(ctx, "the volumes", t.Timeout, x.CheckVolumes),
		x.Prove(ctx, "the replicated volumes", t.Timeout, t.volumes.checkReplicas),
		x.Prove(ctx, "the copies of replicated volumes", long, t.volumes.checkCopies),
		x.Prove(ctx, "the workloads", long, func(ctx context.Context) ([]transfer.Result, error) {
			return x.CheckWorkloads(ctx, expected, t.believer(ctx))
		}),
	)
}

// prove waits for what the backup's cluster had, and returns what is missing.
func (t *restore) prove(ctx context.Context) error {
	if t.Rehearse {
		return t.proveRehearsal(ctx)
	}
	x, short := t.x, min(t.Timeout, access.VIPTimeout)
	err := errors.Join(
		t.proveWorkloads(ctx, t.saved.Pods),
		x.Prove(ctx, "the API", short, t.checkAPIAddress),
		x.Prove(ctx, "the VIPs", short, t.checkVIPs),
		x.Prove(ctx, "the sites", short, func(ctx context.Context) ([]transfer.Result, error) { return x.CheckSites(ctx, t.saved.Sites) }),
	)
	t.Show(x.Members.PlanDistances(x.Filled))
	if t.revocations.revivesGrants {
		t.Say("%s", t.revocations.grantWarning())
	}
	return cmp.Or(err, transfer.ListMissing("the servers are restored, but this is missing:", slices.Concat(x.Lost, x.Missing)))
}

// believer tells the pods whose status is current from those that only the backup calls ready.
func (t *restore) believer(ctx context.Context) func(*corev1.Pod) bool {
	responds := map[string]bool{}
	for _, s := range t.Services(func(s *machine.Service) bool { return s.Role == layout.Agent && machine.Listed(s) }) {
		responds[s.Name()] = true
	}
	return func(pod *corev1.Pod) bool {
		node := pod.Spec.NodeName
		mustRestart := t.x.Heirs[node] != nil || slices.ContainsFunc(wire.PersistentClaims(pod), func(claim string) bool {
			return t.x.Of(pod.Namespace + "/" + claim).Absent
		})
		if mustRestart && objects.UnchangedSince(t.saved.Pods, pod) {
			return false
		}
		if _, asked := responds[node]; !asked {
			responds[node] = t.responds(ctx, node)
		}
		return responds[node]
	}
}

// checkVIPs wants a living owner for each VIP that had one, and the API at the cluster's.
func (t *restore) checkVIPs(ctx context.Context) (results []transfer.Result, err error) {
	if !slices.ContainsFunc(t.saved.Services, func(s corev1.Service) bool { return s.Annotations[wire.AnnotationVIPOwner] != "" }) && !access.VIPOf(t.First().Settings).IsValid() {
		return nil, nil
	}
	services, err := t.ServiceList(ctx)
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
		if !had || s == access.IngressService(services) { // the sites and the API show whether that one works
			continue
		}
		subject, owner := "the VIP of the Service "+s.Namespace+"/"+s.Name, s.Annotations[wire.AnnotationVIPOwner]
		if owner != "" && t.responds(ctx, owner) {
			results = append(results, transfer.NewResult(subject, transfer.VerdictProved, "is on node %s", owner))
		} else {
			results = append(results, transfer.NewResult(subject, transfer.VerdictAwaited, "has no owner%s", hint))
		}
	}
	if ip := access.VIPOf(t.First().Settings); ip.IsValid() && !t.vipWorks {
		err := access.VerifyVIP(ctx, t.Connection, ip) // which prints the evidence
		if t.vipWorks = err == nil; err != nil {
			results = append(results, transfer.NewResult("the API", transfer.VerdictAwaited, "does not respond at the VIP %s: %v%s", ip, err, hint))
		}
	}
	return results, nil
}
