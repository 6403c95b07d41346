package main

import (
	"context"
	"fmt"
	"log"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/runtime"
	coreclient "k8s.io/client-go/kubernetes/typed/core/v1"
	storageclient "k8s.io/client-go/kubernetes/typed/storage/v1"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/util/workqueue"

	"github.com/shepherd-project/shepherd/scripts/internal/cloud"
)

// controller follows the API protocol of the Kubernetes CSI sidecars, and calls the cloud directly.
type controller struct {
	cloud   cloud.Client
	core    coreclient.CoreV1Interface
	storage storageclient.StorageV1Interface
}

func runController(ctx context.Context, api cloud.Client) error {
	config, err := rest.InClusterConfig()
	if err != nil {
		return err
	}
	config.QPS = -1
	c := &controller{cloud: api}
	if c.core, err = coreclient.NewForConfig(config); err != nil {
		return err
	}
	if c.storage, err = storageclient.NewForConfig(config); err != nil {
		return err
	}
	go reconcile(ctx, c.core.RESTClient(), "persistentvolumeclaims", &corev1.PersistentVolumeClaim{}, c.syncClaim)
	go reconcile(ctx, c.core.RESTClient(), "persistentvolumes", &corev1.PersistentVolume{}, c.reclaim)
	go reconcile(ctx, c.core.RESTClient(), "persistentvolumes", &corev1.PersistentVolume{}, c.releaseVolume)
	reconcile(ctx, c.storage.RESTClient(), "volumeattachments", &storagev1.VolumeAttachment{}, c.syncAttachment)
	return nil
}

// reconcile calls sync with a copy of each object that changes, until it succeeds.
func reconcile[T runtime.Object](ctx context.Context, client rest.Interface, resource string, kind T, sync func(context.Context, T) error) {
	queue := workqueue.NewTypedDelayingQueue[string]()
	defer queue.ShutDown()
	add := func(object any) { queue.Add(cache.MetaObjectToName(object.(metav1.Object)).String()) }
	store, informer := cache.NewInformerWithOptions(cache.InformerOptions{
		ListerWatcher: cache.NewListWatchFromClient(client, resource, "", fields.Everything()),
		ObjectType:    kind,
		Handler:       cache.ResourceEventHandlerFuncs{AddFunc: add, UpdateFunc: func(_, object any) { add(object) }},
	})
	for range 4 {
		go func() {
			for key, closed := queue.Get(); !closed; key, closed = queue.Get() {
				object, exists, err := store.GetByKey(key)
				if exists {
					err = sync(ctx, object.(T).DeepCopyObject().(T))
				}
				if err != nil {
					log.Printf("%s %s: %v", resource, key, err)
					queue.AddAfter(key, 200*time.Millisecond)
				}
				queue.Done(key)
			}
		}()
	}
	informer.RunWithContext(ctx)
}

func (c *controller) syncClaim(ctx context.Context, claim *corev1.PersistentVolumeClaim) error {
	switch {
	case claim.Annotations["volume.kubernetes.io/storage-provisioner"] != c.cloud.Driver || claim.DeletionTimestamp != nil:
		return nil
	case claim.Spec.VolumeName == "":
		return c.provision(ctx, claim)
	}
	return c.resize(ctx, claim)
}

// registration returns the driver's entry in a CSINode.
func (c *controller) registration(ctx context.Context, name string) (*storagev1.CSINodeDriver, error) {
	node, err := c.storage.CSINodes().Get(ctx, name, metav1.GetOptions{})
	if err != nil {
		return nil, err
	}
	for _, d := range node.Spec.Drivers {
		if d.Name == c.cloud.Driver {
			return &d, nil
		}
	}
	return nil, fmt.Errorf("CSINode %s does not list driver %s", name, c.cloud.Driver)
}
