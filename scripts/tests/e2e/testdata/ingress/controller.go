package main

import (
	"context"
	"errors"
	"fmt"
	"log"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/client-go/kubernetes"
	corelisters "k8s.io/client-go/listers/core/v1"
	discoverylisters "k8s.io/client-go/listers/discovery/v1"
	networkinglisters "k8s.io/client-go/listers/networking/v1"
	"k8s.io/client-go/tools/record"
	"k8s.io/client-go/util/workqueue"
)

// everything is the one item of the queue: each change is a reason to look at all Ingresses.
const everything = "everything"

type controller struct {
	client    kubernetes.Interface
	events    record.EventRecorder
	ingresses networkinglisters.IngressLister
	services  corelisters.ServiceLister
	slices    discoverylisters.EndpointSliceLister
	secrets   corelisters.SecretLister
	queue     workqueue.TypedRateLimitingInterface[string]
}

func (c *controller) work(ctx context.Context) {
	c.queue.Add(everything)
	for {
		item, ended := c.queue.Get()
		if ended {
			return
		}
		if err := c.reconcile(ctx); err != nil {
			log.Print(err)
			c.queue.AddRateLimited(item)
		} else {
			c.queue.Forget(item)
		}
		c.queue.Done(item)
	}
}

func (c *controller) reconcile(ctx context.Context) error {
	all, err := c.ingresses.List(labels.Everything())
	if err != nil {
		return err
	}
	var errs []error
	for _, ingress := range all {
		if class := ingress.Spec.IngressClassName; class != nil && *class == "small" {
			errs = append(errs, c.publish(ctx, ingress))
		}
	}
	return errors.Join(errs...)
}

// publish writes the status of an Ingress once all that it names is there.
func (c *controller) publish(ctx context.Context, ingress *networkingv1.Ingress) error {
	address, err := c.address(ingress)
	if err != nil {
		return fmt.Errorf("ingress %s/%s: %w", ingress.Namespace, ingress.Name, err)
	}
	status := networkingv1.IngressStatus{LoadBalancer: networkingv1.IngressLoadBalancerStatus{Ingress: []networkingv1.IngressLoadBalancerIngress{*address}}}
	if equality.Semantic.DeepEqual(ingress.Status, status) {
		return nil
	}
	changed := ingress.DeepCopy()
	changed.Status = status
	if _, err := c.client.NetworkingV1().Ingresses(ingress.Namespace).UpdateStatus(ctx, changed, metav1.UpdateOptions{}); err != nil {
		return err
	}
	c.events.Event(ingress, corev1.EventTypeNormal, "Sync", "Scheduled for sync")
	return nil
}

func (c *controller) address(ingress *networkingv1.Ingress) (*networkingv1.IngressLoadBalancerIngress, error) {
	secret, err := c.secrets.Secrets(ingress.Namespace).Get(ingress.Spec.TLS[0].SecretName)
	if err != nil {
		return nil, err
	}
	service, err := c.services.Services(ingress.Namespace).Get(ingress.Spec.Rules[0].HTTP.Paths[0].Backend.Service.Name)
	if err != nil {
		return nil, err
	}
	slices, err := c.slices.EndpointSlices(ingress.Namespace).List(labels.SelectorFromSet(labels.Set{discoveryv1.LabelServiceName: service.Name}))
	if err != nil {
		return nil, err
	}
	for _, slice := range slices {
		for _, endpoint := range slice.Endpoints {
			return &networkingv1.IngressLoadBalancerIngress{IP: endpoint.Addresses[0], Hostname: string(secret.Data["host"])}, nil
		}
	}
	return nil, fmt.Errorf("service %s has no endpoints", service.Name)
}
