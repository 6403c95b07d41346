package deployment

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/ingress/trial"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/podcontrol"
	"github.com/shepherd-project/shepherd/controllers/internal/podutil"
)

const (
	// maxListenTime is how long a rollout waits for a ready pod to accept connections.
	maxListenTime = time.Minute
	// Evidence comes without a kick. A rollout looks at it after quickPoll while it waits for it, else after slowPoll.
	quickPoll, slowPoll = 250 * time.Millisecond, time.Second
)

// Proxies are the ingress proxies, as the leader knows them. Neither method blocks.
type Proxies interface {
	// Watch asks about a rollout. It must be repeated as long as the evidence is needed.
	Watch(context.Context, trial.Watch) error
	// Evidence returns the responses, by trial.Watch.ID.
	Evidence() map[string]trial.Evidence
}

// consultation is what a pass has gathered from the proxies, and what it asks them next.
type consultation struct {
	evidence map[string]trial.Evidence
	watches  []trial.Watch
}

// withProxies lets the controller's rollouts consult the proxies, unless those are nil.
func withProxies(c plan.Controller, proxies Proxies) plan.Controller {
	if proxies == nil {
		return c
	}
	var loopContext context.Context
	c.Gather = func(ctx context.Context, w *plan.World) {
		loopContext = ctx
		w.Gathered = &consultation{evidence: proxies.Evidence()}
	}
	c.Plan = func(w *plan.World) (*plan.Plan, error) {
		p, err := Plan(w)
		if asked := plan.GatheredAs[*consultation](w); asked != nil {
			for _, watch := range asked.watches {
				err = errors.Join(err, proxies.Watch(loopContext, watch))
			}
			asked.watches = nil
		}
		return p, err
	}
	return c
}

// audience is what visitors reach of the old revisions.
type audience struct {
	pods     []*corev1.Pod
	services []string
	// main has the most of the pods.
	main *appsv1.ReplicaSet
}

// findAudience returns nil if no new pod can run beside old ones that a site's route leads to.
func (ro *rollout) findAudience() *audience {
	surge, _ := rolloutLimits(ro.updated)
	if surge == 0 || ro.desired() == 0 || plan.GatheredAs[*consultation](ro.World) == nil {
		return nil
	}
	a, most := &audience{}, 0
	for _, set := range ro.old() {
		if replicas(set) == 0 || isUntried(set) || set.DeletionTimestamp != nil {
			continue
		}
		serving := slices.DeleteFunc(ro.reachablePods(set), func(pod *corev1.Pod) bool { return !podutil.Ready(pod) })
		a.pods = append(a.pods, serving...)
		if len(serving) > most {
			a.main, most = set, len(serving)
		}
	}
	if a.main == nil {
		return nil
	}
	if a.services = ro.routedServices(a.main); len(a.services) == 0 {
		return nil
	}
	if ro.desired() == 1 && whyNoEarlyCopy(ro.tiesOf(a.pods[0])) != "" { // two pods would split or share its data
		return nil
	}
	return a
}

// reachablePods returns the active pods that have an IP, except those on unreachable nodes.
func (ro *rollout) reachablePods(set *appsv1.ReplicaSet) (pods []*corev1.Pod) {
	for _, pod := range ro.podsOf.By(set) {
		if podutil.Active(pod) && pod.Status.PodIP != "" && !ro.Index().IsUnreachable(pod.Spec.NodeName) {
			pods = append(pods, pod)
		}
	}
	return pods
}

// consultProxies applies their evidence to the rollout, and asks for more. It returns a proof against the new
// revision, or nil. It comes before the step, so it leaves out a ReplicaSet that has yet to get its revision.
func (ro *rollout) consultProxies() *trial.Proof {
	isLater := func(set *appsv1.ReplicaSet) bool { return revisionOf(set) >= revisionOf(ro.newSet) }
	if ro.newSet == nil || slices.ContainsFunc(ro.old(), isLater) {
		return nil
	}
	state := trialOf(ro.newSet).State
	if state == trial.Failed { // the template is no longer held
		ro.setTrial(ro.newSet, trial.Record{State: trial.Running})
	}
	compares := state != "" && ro.rollsBack()
	pods := ro.reachablePods(ro.newSet)
	var a *audience
	if compares || slices.ContainsFunc(pods, ro.mayNotListen) {
		a = ro.findAudience()
	}
	// The old pods may fail for a moment, which says nothing until a new pod is ready beside them.
	tooEarly := compares && !slices.ContainsFunc(pods, podutil.Ready)
	oldAreDown := ro.desired() > 0 && total(ro.old(), replicas) > 0 && total(ro.old(), ro.available) == 0
	if a == nil && tooEarly && oldAreDown {
		return nil
	}
	if a == nil || !compares {
		ro.endTrial("the revisions can no longer be compared")
	}
	if a == nil {
		return nil
	}
	evidence := ro.evidence()
	if !evidence.Awaited && !evidence.Routed && !(tooEarly && evidence.Listed) {
		ro.endTrial("no ingress proxy can compare the revisions")
	}
	var proof *trial.Proof
	if compares {
		proof = ro.judge(pods, evidence)
	}
	if (evidence.Awaited || evidence.Routed) && !ro.onTrial() {
		starting := slices.DeleteFunc(slices.Clone(pods), func(pod *corev1.Pod) bool {
			return !ro.mayNotListen(pod) || hasIP(pod, evidence.Accepting)
		})
		ro.notAccepting = ro.count(starting, ro.updated.Spec.MinReadySeconds).available
	}
	ro.watch(a, pods, evidence, compares)
	return proof
}

func (ro *rollout) evidence() trial.Evidence {
	e, known := plan.GatheredAs[*consultation](ro.World).evidence[string(ro.updated.UID)]
	if !known || e.Revision != revisionOf(ro.newSet) {
		return trial.Evidence{Awaited: true}
	}
	return e
}

// watch asks for the evidence of a later pass.
func (ro *rollout) watch(a *audience, pods []*corev1.Pod, e trial.Evidence, compares bool) {
	w := trial.Watch{
		ID: string(ro.updated.UID), Revision: revisionOf(ro.newSet), Namespace: ro.updated.Namespace, Services: a.services,
		New: ipsOf(pods), Old: ipsOf(a.pods), OnTrial: ro.onTrial(),
	}
	if w.OnTrial {
		w.Share = min(trial.MaxShare, 1/float64(ro.desired()+1)) // more load than an old pod's could fail it
	} else if compares {
		serving := 0
		for _, pod := range pods {
			if podutil.Ready(pod) && hasIP(pod, e.Accepting) {
				serving++
			}
		}
		w.Share = float64(serving) / float64(serving+len(a.pods))
	}
	asked := plan.GatheredAs[*consultation](ro.World)
	asked.watches = append(asked.watches, w)
	if len(ro.tried) > 0 || ro.notAccepting > 0 {
		ro.plan.RequeueAfter(quickPoll)
	} else {
		ro.plan.RequeueAfter(slowPoll)
	}
}

// mayNotListen reports whether a pod is ready only because nothing probes it, and has just started for the first time.
func (ro *rollout) mayNotListen(pod *corev1.Pod) bool {
	unprobed := slices.ContainsFunc(pod.Spec.Containers, func(c corev1.Container) bool { return c.ReadinessProbe == nil })
	return unprobed && podutil.Ready(pod) && neverRestarted(pod) && ro.readyFor(pod) < maxListenTime
}

// readyFor returns how long a ready pod has been ready, up to an hour.
func (ro *rollout) readyFor(pod *corev1.Pod) time.Duration {
	_, left := podcontrol.Available(ro.World, pod, time.Hour)
	return time.Hour - left
}

func ipsOf(pods []*corev1.Pod) (ips []netip.Addr) {
	for _, pod := range pods {
		for _, ip := range pod.Status.PodIPs {
			if parsed, err := netip.ParseAddr(ip.IP); err == nil { // no route leads to any other
				ips = append(ips, parsed)
			}
		}
	}
	slices.SortFunc(ips, netip.Addr.Compare)
	return ips
}

func hasIP(pod *corev1.Pod, among []netip.Addr) bool {
	return slices.ContainsFunc(ipsOf([]*corev1.Pod{pod}), func(ip netip.Addr) bool { return slices.Contains(among, ip) })
}
