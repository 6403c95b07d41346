package controllerparity

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"sync"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/shepherd-project/shepherd/scripts/testenv"
)

const (
	// sideBySide is how many sequences run at once.
	sideBySide = 200
	// reactions is how many times a round lets the controllers react to each other. More take another round.
	reactions = 3
	// batchDelay is longer than the Job controller waits before it looks at a changed pod.
	batchDelay = 1200 * time.Millisecond
	// markerNamespace has a budget whose status shows that the controllers have caught up.
	markerNamespace = "marker"
)

// kubernetes runs many sequences at once, each in its own namespace and on its own nodes.
//
// Its work queues are shared, and reading their metrics is expensive. The sequences therefore act in rounds.
type kubernetes struct {
	*controlPlane
	ctx   context.Context
	epoch time.Time
	marks int
	// arrivals has a channel from each sequence that waits for the round's end. A nil one says that a sequence has ended.
	arrivals chan chan time.Time

	mu      sync.Mutex
	stored  map[string]map[string]object // by namespace and UID
	changed map[string]time.Time         // by namespace
	runs    map[string]*run              // by namespace
}

// onKubernetes plays sequences on a new cluster, and passes each result to done, one at a time.
func onKubernetes(t *testing.T, sequences []sequence, done func(sequence, trace)) {
	ctx, cancel := context.WithCancel(t.Context())
	group, ctx := errgroup.WithContext(ctx)
	k := &kubernetes{
		controlPlane: startAPIServer(t), ctx: ctx, arrivals: make(chan chan time.Time),
		epoch:  time.Now().UTC().Add(-day).Truncate(time.Hour),
		stored: map[string]map[string]object{}, changed: map[string]time.Time{}, runs: map[string]*run{},
	}
	for name := range kinds {
		group.Go(func() error { return k.watch(name) })
	}
	group.Go(func() error {
		defer cancel()
		return k.playAll(group, sequences, done)
	})
	if err := group.Wait(); err != nil {
		t.Fatal(err)
	}
}

func (k *kubernetes) prepare() error {
	marker := &run{cluster: k, namespace: markerNamespace}
	for _, step := range [][2]string{{"Namespace/", ""}, {"PodDisruptionBudget/marker", "{spec: {minAvailable: 0}}"}} {
		if err := marker.act("create", step[0], step[1]); err != nil {
			return err
		}
	}
	if err := createStorageClass(k); err != nil {
		return err
	}
	if err := k.serveMetrics(); err != nil {
		return err
	}
	k.startControllers()
	return nil
}

func (k *kubernetes) playAll(group *errgroup.Group, sequences []sequence, done func(sequence, trace)) error {
	if err := k.prepare(); err != nil {
		return err
	}
	var reporting sync.Mutex
	started, acting := 0, 0
	for acting > 0 || started < len(sequences) {
		for ; acting < sideBySide && started < len(sequences); started++ {
			s, r := sequences[started], &run{cluster: k, namespace: fmt.Sprint("s", started)}
			acting++
			group.Go(func() error {
				states, err := k.play(r, s)
				if err != nil {
					return fmt.Errorf("%s on Kubernetes: %w", s.name, err)
				}
				reporting.Lock()
				done(s, states)
				reporting.Unlock()
				return k.arrive(nil)
			})
		}
		var err error
		if acting, err = k.round(acting); err != nil {
			return err
		}
	}
	return nil
}

func (k *kubernetes) play(r *run, s sequence) (trace, error) {
	k.mu.Lock()
	k.runs[r.namespace] = r
	k.mu.Unlock()
	states, err := r.play(s)
	if err != nil {
		return nil, err
	}
	// Of what a sequence leaves, only autoscalers take CPU time.
	return states, r.send("DELETE", kinds["HorizontalPodAutoscaler"].path(r.namespace), nil)
}

func (k *kubernetes) arrive(release chan time.Time) error {
	select {
	case k.arrivals <- release:
		return nil
	case <-k.ctx.Done():
		return context.Cause(k.ctx)
	}
}

// round waits until all sequences have acted, and the controllers have reacted. It gives the sequences a time: if
// nothing of a sequence has changed since, that sequence has settled. It returns how many sequences go on.
func (k *kubernetes) round(acting int) (int, error) {
	var waiting []chan time.Time
	for range acting {
		select {
		case release := <-k.arrivals:
			if release != nil {
				waiting = append(waiting, release)
			}
		case <-k.ctx.Done():
			return 0, context.Cause(k.ctx)
		}
	}
	for range reactions {
		if err := k.catchUp(); err != nil {
			return 0, err
		}
	}
	quietSince := time.Now()
	if err := k.catchUp(); err != nil {
		return 0, err
	}
	<-time.After(batchDelay)
	if err := k.catchUp(); err != nil {
		return 0, err
	}
	for _, release := range waiting {
		release <- quietSince
	}
	return len(waiting), nil
}

// catchUp returns when the controllers have done their queued work, and its results have reached them and the test.
// The sign of that is a later change of the marker, which has passed through a controller and the test's watch.
func (k *kubernetes) catchUp() error {
	if err := k.drain(k.ctx); err != nil {
		return err
	}
	k.marks++
	path := kinds["PodDisruptionBudget"].path(markerNamespace) + "/marker"
	if _, err := send(k, "MERGE", path, object{"spec": object{"minAvailable": k.marks}}); err != nil {
		return err
	}
	return testenv.Poll(20*time.Minute, func(context.Context) error {
		objects, _ := k.objects(markerNamespace)
		marked := slices.ContainsFunc(objects, func(o object) bool { return o.number("status.desiredHealthy") == k.marks })
		if !marked && k.ctx.Err() == nil {
			return errors.New("the controllers have not seen the marker")
		}
		return nil
	})
}

func (k *kubernetes) settle(r *run) error {
	began, nudged := time.Now(), false
	for {
		release := make(chan time.Time, 1)
		if err := k.arrive(release); err != nil {
			return err
		}
		var quietSince time.Time
		select {
		case quietSince = <-release:
		case <-k.ctx.Done():
			return context.Cause(k.ctx)
		}
		objects, _ := k.objects(r.namespace)
		k.mu.Lock()
		changed := k.changed[r.namespace]
		k.mu.Unlock()
		if changed.After(quietSince) {
			continue
		}
		if retrying := mayRetry(objects, r.overlookedBy); !nudged && len(retrying) > 0 {
			nudged, r.overlookedBy = true, ""
			if err := r.nudge(retrying); err != nil {
				return err
			}
			continue
		}
		if wait := patience(objects); quietSince.Sub(changed) >= wait && quietSince.Sub(began) >= wait {
			return nil
		}
	}
}

// watch keeps the objects of a kind until the context ends.
func (k *kubernetes) watch(kindName string) (err error) {
	for version := "0"; err == nil; { // kube-apiserver ends a watch that it finds too slow
		version, err = k.watchFrom(kindName, version)
	}
	if k.ctx.Err() != nil {
		return nil
	}
	return fmt.Errorf("watch %s: %w", kindName, err)
}

// watchFrom returns the last resource version that it has seen.
func (k *kubernetes) watchFrom(kindName, version string) (string, error) {
	path := kinds[kindName].path("") + "?watch=true&timeoutSeconds=86400&resourceVersion=" + version
	response, err := k.RoundTrip(must(http.NewRequestWithContext(k.ctx, "GET", path, nil)))
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	decoder := json.NewDecoder(response.Body)
	for decoder.More() {
		var event struct {
			Type   string
			Object object
		}
		if err := decoder.Decode(&event); err != nil {
			return "", err
		}
		if event.Object.kind() != kindName {
			return "", fmt.Errorf("status %d, event %v", response.StatusCode, event)
		}
		k.store(event.Object, event.Type == "DELETED")
		version = event.Object.text("metadata.resourceVersion")
	}
	return version, nil
}

func (k *kubernetes) store(o object, deleted bool) {
	delete(o.child("metadata"), "managedFields")
	namespace, uid := namespaceOf(o), o.text("metadata.uid")
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.stored[namespace] == nil {
		k.stored[namespace] = map[string]object{}
	}
	k.stored[namespace][uid] = o
	if deleted {
		delete(k.stored[namespace], uid)
	}
	k.changed[namespace] = time.Now()
}

func (k *kubernetes) objects(namespace string) ([]object, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	return slices.Collect(maps.Values(k.stored[namespace])), nil
}

func (k *kubernetes) RoundTrip(r *http.Request) (*http.Response, error) { return k.api.RoundTrip(r) }

func (k *kubernetes) beforeStep()    {}
func (k *kubernetes) now() time.Time { return time.Now() }

// The test cannot set this cluster's clock. So each run gets a yearly schedule of its own, whose time was yesterday.

func (k *kubernetes) cronTime(n int) time.Time  { return k.epoch.Add(time.Duration(n) * time.Minute) }
func (k *kubernetes) cronSchedule(n int) string { return k.cronTime(n).Format("4 15 2 1 *") }
func (k *kubernetes) reachCronTime(int)         {}
