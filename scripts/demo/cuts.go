package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/scripts/daemons"
	"github.com/shepherd-project/shepherd/scripts/machines"
)

const (
	// damping is how long after its return a node that is lost again counts as flapping.
	damping = 31 * time.Second
	// throttle lets Traefik catch up with the preparations. It applies one change in 2 s, and one may be waiting.
	throttle = 4200 * time.Millisecond
	// settle shows that no request fails without a cut.
	settle = time.Second
	// calm is how long no request must have failed before the cable is plugged in again.
	calm = 2 * time.Second
)

// The rows of the result.
const (
	viaService = "last failed request through the Service"
	viaVIP     = "last failed request through its VIP"
	viaTraefik = "last failed request through Traefik"
	viaProxy   = "slowest request through a live node's proxy"
	viaShipped = "last failed request through keepalived as shipped"
	viaTuned   = "last failed request through keepalived at 100 ms"
	toVerdict  = "verdict on the node"
	toReplicas = "all replicas Ready again"
)

var cutRows = []struct {
	name   string
	target time.Duration
}{
	{viaService, 650 * time.Millisecond},
	{viaVIP, 950 * time.Millisecond},
	{viaTraefik, 1500 * time.Millisecond},
	{viaProxy, 250 * time.Millisecond},
	{viaShipped, 0},
	{viaTuned, 0},
	{toVerdict, 0},
	{toReplicas, 10 * time.Second},
}

// cutSteps measure what applications feel when the machine that is leader and VIP owner loses its cable.
func (d *demo) cutSteps() []step {
	return []step{
		{"Three machines with both roles and default settings", d.startBothRoles},
		{"Apply a Deployment of 6 and a Service", d.apply},
		{"Give it a VIP", d.useServices},
		{"Make it a site", d.publishSite},
		{"Start Traefik on every machine", d.startTraefik},
		{"Start keepalived on three further machines", d.startKeepalived},
		{fmt.Sprintf("Pull the cable of the leader and VIP owner %d times", d.cuts), d.cutRepeatedly},
		{"Count the failovers during faults that need none", d.countNeedlessFailovers},
	}
}

func (d *demo) startBothRoles(ctx context.Context) error {
	if err := d.startServersWith(ctx, "--mode", "server", "--load-balancer-range", balancerRange); err != nil {
		return err
	}
	for _, s := range d.servers {
		d.workers = append(d.workers, s.Beside("agent", d.agentArgs(s.Name)...))
	}
	return d.startAgents(ctx)
}

func (d *demo) publishSite(ctx context.Context) error {
	if err := d.sheepctlEach(ctx, "create ingress site --class=shepherd --default-backend=web:80"); err != nil {
		return err
	}
	for _, w := range d.workers {
		if err := d.answers(ctx, d.desk, "through the proxy on "+w.Name, "http://"+w.IP+"/"); err != nil {
			return err
		}
	}
	return nil
}

func (d *demo) cutRepeatedly(ctx context.Context) error {
	samples, returned, otherFailures := map[string][]int{}, map[*daemons.Host]time.Time{}, 0
	for n := range d.cuts {
		victim := d.workers[n%len(d.workers)]
		if err := d.prepareCut(ctx, victim, returned[victim].Add(damping-settle)); err != nil {
			return err
		}
		c, err := d.cut(ctx, victim)
		if err != nil {
			return fmt.Errorf("cut %d, of %s: %w", n+1, victim.Name, err)
		}
		returned[victim], otherFailures = c.returned, otherFailures+c.failedBefore+c.failedAfter
		var texts []string
		for _, row := range cutRows {
			if took, ok := c.times[row.name]; ok {
				samples[row.name] = append(samples[row.name], int(took.Milliseconds()))
				texts = append(texts, fmt.Sprintf("%s %d ms", strings.TrimPrefix(row.name, "last failed request through "), took.Milliseconds()))
			}
		}
		fmt.Printf("   cut %d, %s: %s; failed before the cut: %d, after the return: %d\n", n+1, victim.Name, strings.Join(texts, ", "), c.failedBefore, c.failedAfter)
	}
	for _, row := range cutRows {
		sorted := slices.Sorted(slices.Values(samples[row.name]))
		if len(sorted) == 0 {
			d.results.add(row.name, "not measured")
			continue
		}
		text := fmt.Sprintf("%d / %d / %d ms", quantile(sorted, 50), quantile(sorted, 90), sorted[len(sorted)-1])
		if row.target > 0 {
			within, _ := slices.BinarySearch(sorted, int(row.target.Milliseconds())+1)
			text += fmt.Sprintf("; %d of %d within %v", within, len(sorted), row.target)
		}
		d.results.add(row.name+", p50 / p90 / max", "%s", text)
	}
	d.results.add("requests that failed before a cut or after a return", "%d", otherFailures)
	return nil
}

// prepareCut makes the victim the leader and the VIP owner, with its part of the replicas.
func (d *demo) prepareCut(ctx context.Context, victim *daemons.Host, notBefore time.Time) error {
	others := slices.DeleteFunc(slices.Clone(d.workers), func(h *daemons.Host) bool { return h == victim })
	if err := d.connectBy(func(ctx context.Context, network, _ string) (net.Conn, error) {
		return d.desk.Dial(ctx, network, net.JoinHostPort(others[0].IP, port))
	}); err != nil {
		return err
	}
	if err := d.spread(ctx, victim); err != nil {
		return err
	}
	label := []string{"label", "nodes", others[0].Name, others[1].Name}
	if _, err := d.sheepctl(ctx, append(label, corev1.LabelNodeExcludeBalancers+"=")...); err != nil {
		return err
	}
	if err := until(ctx, time.Minute, "the VIP at "+victim.Name, func(ctx context.Context) (bool, error) {
		holder, err := d.holder(ctx)
		return holder == victim, err
	}); err != nil {
		return err
	}
	if _, err := d.sheepctl(ctx, append(label, corev1.LabelNodeExcludeBalancers+"-")...); err != nil {
		return err
	}
	if err := until(ctx, time.Minute, victim.Name+" leads", func(ctx context.Context) (bool, error) {
		status, err := d.status(ctx)
		if err != nil || status.Leader == victim.Name {
			return err == nil, err
		}
		_, err = d.sheepctl(ctx, "cluster", "transfer", victim.Name)
		return false, err
	}); err != nil {
		return err
	}
	return errors.Join(d.allServersHealthy(ctx), wait(ctx, max(throttle, time.Until(notBefore))), d.awaitFirstRouter(ctx))
}

// spread replaces the pods until the victim has its share, without waiting for the end of a surplus or for the rebalancer.
func (d *demo) spread(ctx context.Context, victim *daemons.Host) error {
	return until(ctx, 2*time.Minute, "replicas on "+victim.Name, func(ctx context.Context) (bool, error) {
		there, all, err := d.readyPods(ctx, victim)
		switch {
		case err != nil || all < replicas:
			return false, errors.Join(err, fmt.Errorf("%d of %d pods are Ready", all, replicas))
		case all == replicas && there >= replicas/len(d.workers):
			return true, nil
		}
		return false, d.client.CoreV1().Pods("default").DeleteCollection(ctx, metav1.DeleteOptions{}, metav1.ListOptions{LabelSelector: "app=web"})
	})
}

// readyPods counts the Ready pods on a node, and on all nodes.
func (d *demo) readyPods(ctx context.Context, node *daemons.Host) (there, all int, err error) {
	pods, err := d.pods(ctx)
	for i := range pods {
		if !podReady(&pods[i]) {
			continue
		}
		if all++; pods[i].Spec.NodeName == node.Name {
			there++
		}
	}
	return there, all, err
}

func podReady(pod *corev1.Pod) bool {
	return pod.DeletionTimestamp == nil && wire.PodReady(pod)
}

// cutResult has the times from the cut, by row.
type cutResult struct {
	times                     map[string]time.Duration
	returned                  time.Time
	failedBefore, failedAfter int
}

// cut pulls the victim's cable at the switch, and plugs it in when the cluster has recovered.
func (d *demo) cut(ctx context.Context, victim *daemons.Host) (c cutResult, err error) {
	routes, err := d.routes(ctx, victim)
	if err != nil {
		return c, err
	}
	requests := startRequests(ctx, routes)
	defer requests.stop()
	if err := wait(ctx, settle); err != nil {
		return c, err
	}
	began := time.Now()
	if err := d.eachCable(victim, (*machines.Machine).Unplug); err != nil {
		return c, err
	}
	c.times = map[string]time.Duration{}
	reached := func(row string, now bool) bool {
		if _, before := c.times[row]; now && !before {
			c.times[row] = time.Since(began)
		}
		return now
	}
	if err := until(ctx, 3*time.Minute, "the recovery", func(ctx context.Context) (bool, error) {
		verdict, err := d.verdict(ctx, victim)
		reached(toVerdict, err == nil && verdict != wire.Reachable)
		there, all, listed := d.readyPods(ctx, victim)
		done := reached(toReplicas, all-there >= replicas) && requests.calmFor(calm)
		return done, errors.Join(err, listed, wait(ctx, 25*time.Millisecond), fmt.Errorf("%d pods are Ready elsewhere; the node is %s", all-there, verdict))
	}); err != nil {
		return c, err
	}
	c.returned = time.Now()
	if err := d.eachCable(victim, (*machines.Machine).Plug); err != nil {
		return c, err
	}
	if err := until(ctx, 2*time.Minute, "the return of "+victim.Name, func(ctx context.Context) (bool, error) {
		verdict, err := d.verdict(ctx, victim)
		return verdict == wire.Reachable, errors.Join(err, wait(ctx, 25*time.Millisecond), fmt.Errorf("the node is %s", verdict))
	}); err != nil {
		return c, err
	}
	if err := errors.Join(d.allServersHealthy(ctx), wait(ctx, requestTimeout)); err != nil {
		return c, err
	}
	requests.stop()
	requests.measure(routes, began, &c)
	return c, nil
}

// eachCable does the same to the victim and to the machine that has keepalived's VIPs.
func (d *demo) eachCable(victim *daemons.Host, do func(*machines.Machine) error) error {
	if err := do(victim.Machine); err != nil || len(d.routers) == 0 {
		return err
	}
	return do(d.routers[0].Machine)
}

func (d *demo) verdict(ctx context.Context, node *daemons.Host) (wire.Verdict, error) {
	n, err := d.client.CoreV1().Nodes().Get(ctx, node.Name, metav1.GetOptions{})
	if err != nil {
		return "", err
	}
	return wire.VerdictOf(n), nil
}

// routes are the ways to the application: from each machine that stays, and from outside.
func (d *demo) routes(ctx context.Context, victim *daemons.Host) ([]route, error) {
	service, err := d.client.CoreV1().Services("default").Get(ctx, "web", metav1.GetOptions{})
	if err != nil {
		return nil, err
	}
	routes := []route{{viaVIP, d.desk, d.front.balancer}}
	survivors := slices.DeleteFunc(slices.Clone(d.workers), func(h *daemons.Host) bool { return h == victim })
	routes = append(routes, route{viaProxy, d.desk, "http://" + survivors[0].IP + "/"})
	if len(d.routers) > 0 {
		for _, instance := range vrrpInstances {
			routes = append(routes, route{instance.row, d.desk, instance.url()})
		}
	}
	for _, w := range survivors {
		routes = append(routes, route{viaService, w.Machine, "http://" + service.Spec.ClusterIP + "/"})
		if url, ok := d.traefikAt[w.Name]; ok {
			routes = append(routes, route{viaTraefik, w.Machine, url})
		}
	}
	return routes, nil
}

func wait(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
