package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/scripts/daemons"
	"github.com/shepherd-project/shepherd/scripts/machines"
)

// balancerRange are addresses of the machines' network that none of them has.
const balancerRange = "10.99.0.200-10.99.0.203"

// front is the Service that people outside use, and how they reach it.
type front struct {
	name     string
	balancer string // URL at the load balancer's address
	nodePort string // URL at the first worker
}

// useServices opens the Deployment to the outside and calls it in all ways.
func (d *demo) useServices(ctx context.Context) error {
	d.front.name = "front"
	out, err := d.sheepctl(ctx, "expose", "deployment", "web", "--name="+d.front.name, "--port=80", "--target-port=8080", "--type=LoadBalancer")
	if err != nil {
		return err
	}
	show(out)
	if err := until(ctx, 20*time.Second, "a load balancer IP", func(ctx context.Context) (bool, error) {
		s, err := d.client.CoreV1().Services("default").Get(ctx, d.front.name, metav1.GetOptions{})
		if err != nil || len(s.Status.LoadBalancer.Ingress) == 0 {
			return false, err
		}
		d.front.balancer = "http://" + s.Status.LoadBalancer.Ingress[0].IP + "/"
		d.front.nodePort = "http://" + net.JoinHostPort(d.workers[0].IP, strconv.Itoa(int(s.Spec.Ports[0].NodePort))) + "/"
		return true, nil
	}); err != nil {
		return err
	}
	if out, err = d.sheepctl(ctx, "get", "service", d.front.name); err != nil {
		return err
	}
	show(out)
	pods, err := d.pods(ctx)
	if err != nil {
		return err
	}
	for _, w := range d.workers {
		i := slices.IndexFunc(pods, func(p corev1.Pod) bool { return p.Spec.NodeName == w.Name })
		if i < 0 {
			return fmt.Errorf("no pod runs on %s", w.Name)
		}
		// The pod looks the name up and calls the Service; its answer is what it got.
		at := fmt.Sprintf("http://%s:8080/call/%s", pods[i].Status.PodIP, d.front.name)
		if err := d.answers(ctx, w.Machine, "a pod of "+w.Name+" by the name "+d.front.name, at); err != nil {
			return err
		}
	}
	if err := d.answers(ctx, d.desk, "the external client by the node port", d.front.nodePort); err != nil {
		return err
	}
	if err := d.answers(ctx, d.desk, "the external client by the load balancer IP", d.front.balancer); err != nil {
		return err
	}
	d.results.add("Service reached by DNS name, node port and VIP", "yes")
	return nil
}

// answers waits until a URL does, which was opened a moment ago.
func (d *demo) answers(ctx context.Context, from *machines.Machine, who, url string) error {
	return until(ctx, 20*time.Second, who+" gets a response from "+url, func(ctx context.Context) (bool, error) {
		body, err := from.Get(ctx, url)
		if err == nil {
			fmt.Printf("   %s: %s", who, body)
		}
		return err == nil, err
	})
}

// callWhile calls URLs from the desk, one after another without a pause, while fn runs.
// A call fails after the timeout.
func (d *demo) callWhile(ctx context.Context, timeout time.Duration, fn func() error, urls ...string) (calls, error) {
	ctx, stop := context.WithCancel(ctx)
	var all calls
	var mu sync.Mutex
	var callers sync.WaitGroup
	for _, url := range urls {
		callers.Go(func() {
			c := d.call(ctx, timeout, url)
			mu.Lock()
			defer mu.Unlock()
			all.answered += c.answered
			all.failed = append(all.failed, c.failed...)
			all.silence = max(all.silence, c.silence)
		})
	}
	err := fn()
	stop()
	callers.Wait()
	return all, err
}

// calls is what came of them. silence is the longest time without an answer.
type calls struct {
	answered int
	failed   []error
	silence  time.Duration
}

func (d *demo) call(ctx context.Context, timeout time.Duration, url string) (c calls) {
	last := time.Now()
	for ctx.Err() == nil {
		try, cancel := context.WithTimeout(ctx, timeout)
		_, err := d.desk.Get(try, url)
		cancel()
		if err != nil && ctx.Err() != nil {
			break // it was on its way when time was up
		}
		if err != nil {
			c.failed = append(c.failed, err)
			continue
		}
		c.answered++
		c.silence = max(c.silence, time.Since(last))
		last = time.Now()
	}
	c.silence = max(c.silence, time.Since(last)) // there may never have been an answer again
	return c
}

// holder is the worker that has the load balancer's address.
func (d *demo) holder(ctx context.Context) (*daemons.Host, error) {
	s, err := d.client.CoreV1().Services("default").Get(ctx, d.front.name, metav1.GetOptions{})
	if err != nil {
		return nil, err
	}
	name := s.Annotations[wire.AnnotationVIPOwner]
	i := slices.IndexFunc(d.workers, func(h *daemons.Host) bool { return h.Name == name })
	if i < 0 {
		return nil, fmt.Errorf("the VIP of %s is owned by %q, which is not a worker", d.front.name, name)
	}
	return d.workers[i], nil
}

// none says that no call has failed.
func (c *calls) none() error {
	if len(c.failed) > 0 {
		return fmt.Errorf("%d of %d calls of a Service failed: %w", len(c.failed), c.answered+len(c.failed), errors.Join(c.failed[:min(3, len(c.failed))]...))
	}
	if c.answered == 0 {
		return errors.New("no call of a Service succeeded")
	}
	return nil
}
