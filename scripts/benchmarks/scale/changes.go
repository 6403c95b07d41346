package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"slices"
	"time"

	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/scripts/benchmarks/internal/harness"
	"github.com/shepherd-project/shepherd/scripts/benchmarks/internal/stats"
)

// What nodes announce, after the name of an app.
const podRuns, podGone = " runs", " is gone"

func (r *run) announce(what string) {
	if waiter, ok := r.waiters.LoadAndDelete(what); ok {
		waiter.(chan time.Time) <- time.Now()
	}
}

// A probe makes one change to an app, and returns the time until it took effect.
type probe func(ctx context.Context, app string) (time.Duration, error)

// until is the probe that ends when a node's watch shows the effect.
func (r *run) until(effect string, change func(context.Context, string) error) probe {
	return func(ctx context.Context, app string) (time.Duration, error) {
		seen, start := make(chan time.Time, 1), time.Now()
		r.waiters.Store(app+effect, seen)
		if err := change(ctx, app); err != nil {
			return 0, err
		}
		select {
		case at := <-seen:
			return at.Sub(start), nil
		case <-ctx.Done():
			return 0, fmt.Errorf("wait until the pod of %s%s: %w", app, effect, context.Cause(ctx))
		}
	}
}

func (r *run) deployment(ctx context.Context, app string) (time.Duration, error) {
	return r.until(podRuns, func(ctx context.Context, app string) error { return r.deploy(ctx, app, 1) })(ctx, app)
}

// endpoint is the time from a pod's loss of readiness to its EndpointSlice.
func (r *run) endpoint(ctx context.Context, app string) (time.Duration, error) {
	c := r.plane.admin()
	w, err := c.DiscoveryV1().EndpointSlices(namespace).Watch(ctx, metav1.ListOptions{ResourceVersion: "0", LabelSelector: discoveryv1.LabelServiceName + "=" + app})
	if err != nil {
		return 0, err
	}
	defer w.Stop()
	var start time.Time
	for e := range w.ResultChan() {
		slice, ok := e.Object.(*discoveryv1.EndpointSlice)
		if !ok || len(slice.Endpoints) == 0 {
			continue
		}
		switch ready := ptr.Deref(slice.Endpoints[0].Conditions.Ready, true); {
		case ready && start.IsZero():
			start = time.Now()
			patch := []byte(`{"status":{"conditions":[{"type":"Ready","status":"False"}]}}`)
			if err := r.retry(ctx, func(ctx context.Context) error {
				_, err := c.CoreV1().Pods(namespace).Patch(ctx, slice.Endpoints[0].TargetRef.Name, types.StrategicMergePatchType, patch, metav1.PatchOptions{}, "status")
				return err
			}); err != nil {
				return 0, err
			}
		case !ready && !start.IsZero():
			return time.Since(start), nil
		}
	}
	return 0, fmt.Errorf("the watch on the EndpointSlices of %s ended before the change", app)
}

// measureChanges runs each kind of probe. The first three share their apps.
func (r *run) measureChanges(ctx context.Context) error {
	start, cpu := time.Now(), r.cpu()
	if err := r.sample(ctx, mDeployment, "web", r.deployment); err != nil {
		return err
	}
	idle := r.results[r.size][mIdle] / 100 * millis(time.Since(start))
	r.record(mChangeCPU, (millis(r.cpu()-cpu)-idle)/float64(r.samples))
	if err := errors.Join(
		r.sample(ctx, mEndpoint, "web", r.endpoint),
		r.sample(ctx, mDeletion, "web", r.until(podGone, func(ctx context.Context, app string) error {
			return r.retry(ctx, func(ctx context.Context) error {
				return ignoreNotFound(r.plane.admin().AppsV1().Deployments(namespace).Delete(ctx, app, metav1.DeleteOptions{}))
			})
		})),
		r.sample(ctx, mJob, "job", r.until(podRuns, r.createJob)),
		r.sample(ctx, mStatefulSet, "set", r.until(podRuns, r.createStatefulSet)),
		r.addGuards(ctx),
		parallel(ctx, 0, r.samples, func(ctx context.Context, i int) error { return r.guard(ctx, r.probeName("guarded", i)) }),
	); err != nil {
		return err
	}
	r.settle(ctx)
	return errors.Join(r.sample(ctx, mGuarded, "guarded", r.deployment), r.retry(ctx, r.removeGuards))
}

func (r *run) probeName(prefix string, i int) string {
	return fmt.Sprintf("%s-%d-%d", prefix, r.size, i)
}

func (r *run) sample(ctx context.Context, m metric, prefix string, p probe) error {
	var samples []float64
	for i := range r.samples {
		ctx, cancel := context.WithTimeout(ctx, stepTimeout)
		took, err := p(ctx, r.probeName(prefix, i))
		harness.Sleep(ctx, min(time.Second, 100*time.Millisecond+took)) // for the status updates that follow
		cancel()
		if err != nil {
			return fmt.Errorf("%s: %w", m, err)
		}
		samples = append(samples, millis(took))
	}
	r.record(m, samples...)
	return nil
}

// record keeps the median.
func (r *run) record(m metric, samples ...float64) {
	slices.Sort(samples)
	r.results[r.size][m] = stats.Median(samples)
	log.Printf("%s, %d pods: %s: %.1f", r.plane, r.size, m, samples)
}

func millis(d time.Duration) float64 { return d.Seconds() * 1000 }
