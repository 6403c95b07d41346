// Command ingress uses the API as an ingress controller does, and forwards nothing.
//
// It writes into the status of each Ingress of its class where the traffic of the first
// rule would go, and which host the Secret of its TLS names. So a test sees in one
// place what reached it. Of several such programs the one that holds the Lease works.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"os/signal"
	"syscall"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/kubernetes/scheme"
	typedcorev1 "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/tools/leaderelection"
	"k8s.io/client-go/tools/leaderelection/resourcelock"
	"k8s.io/client-go/tools/record"
	"k8s.io/client-go/util/workqueue"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	if err := run(ctx); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context) error {
	config, err := rest.InClusterConfig()
	if err != nil {
		return err
	}
	client, err := kubernetes.NewForConfig(config)
	if err != nil {
		return err
	}
	events := record.NewBroadcaster(record.WithContext(ctx))
	defer events.Shutdown()
	events.StartRecordingToSink(&typedcorev1.EventSinkImpl{Interface: client.CoreV1().Events("")})
	c, err := newController(ctx, client, events.NewRecorder(scheme.Scheme, corev1.EventSource{Component: "ingress"}))
	if err != nil {
		return err
	}
	return c.lead(ctx)
}

// newController returns one that has seen all that there is.
func newController(ctx context.Context, client kubernetes.Interface, events record.EventRecorder) (*controller, error) {
	factory := informers.NewSharedInformerFactory(client, 0) // what a watch misses is not made good by a resync
	networking, core, discovery := factory.Networking().V1(), factory.Core().V1(), factory.Discovery().V1()
	c := &controller{
		client: client, events: events,
		ingresses: networking.Ingresses().Lister(), services: core.Services().Lister(),
		slices: discovery.EndpointSlices().Lister(), secrets: core.Secrets().Lister(),
		queue: workqueue.NewTypedRateLimitingQueue(workqueue.DefaultTypedControllerRateLimiter[string]()),
	}
	changed := func(any) { c.queue.Add(everything) }
	for _, informer := range []cache.SharedIndexInformer{
		networking.Ingresses().Informer(), core.Services().Informer(), discovery.EndpointSlices().Informer(), core.Secrets().Informer(),
	} {
		if _, err := informer.AddEventHandler(cache.ResourceEventHandlerFuncs{
			AddFunc: changed, UpdateFunc: func(_, o any) { changed(o) }, DeleteFunc: changed,
		}); err != nil {
			return nil, err
		}
	}
	factory.Start(ctx.Done())
	for kind, synced := range factory.WaitForCacheSync(ctx.Done()) {
		if !synced {
			return nil, fmt.Errorf("no list of %v", kind)
		}
	}
	return c, nil
}

// lead works while it holds the Lease, with the periods that most controllers have.
func (c *controller) lead(ctx context.Context) error {
	name, err := os.Hostname()
	if err != nil {
		return err
	}
	elector, err := leaderelection.NewLeaderElector(leaderelection.LeaderElectionConfig{
		Lock: &resourcelock.LeaseLock{
			LeaseMeta: metav1.ObjectMeta{Namespace: os.Getenv("POD_NAMESPACE"), Name: "ingress-leader"},
			Client:    c.client.CoordinationV1(), LockConfig: resourcelock.ResourceLockConfig{Identity: name, EventRecorder: c.events},
		},
		LeaseDuration: 15 * time.Second, RenewDeadline: 10 * time.Second, RetryPeriod: 2 * time.Second,
		ReleaseOnCancel: true,
		Callbacks:       leaderelection.LeaderCallbacks{OnStartedLeading: c.work, OnStoppedLeading: c.queue.ShutDown},
	})
	if err != nil {
		return err
	}
	elector.Run(ctx)
	if ctx.Err() == nil {
		return errors.New("another one holds the Lease")
	}
	return nil
}
