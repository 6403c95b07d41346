// Command manager does what ../ingress does, on the framework that most operators are
// written with. So one test holds for both.
package main

import (
	"context"
	"fmt"
	"log"
	"os"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/events"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/handler"
	"sigs.k8s.io/controller-runtime/pkg/log/zap"
	"sigs.k8s.io/controller-runtime/pkg/metrics/server"
	"sigs.k8s.io/controller-runtime/pkg/reconcile"
)

func main() {
	ctrl.SetLogger(zap.New())
	if err := run(ctrl.SetupSignalHandler()); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context) error {
	config, err := ctrl.GetConfig()
	if err != nil {
		return err
	}
	manager, err := ctrl.NewManager(config, ctrl.Options{
		LeaderElection: true, LeaderElectionID: "ingress-leader", LeaderElectionNamespace: os.Getenv("POD_NAMESPACE"),
		LeaderElectionReleaseOnCancel: true,
		Metrics:                       server.Options{BindAddress: "0"},
	})
	if err != nil {
		return err
	}
	r := &reconciler{Client: manager.GetClient(), events: manager.GetEventRecorder("ingress")}
	// What an Ingress names has its name here.
	same := handler.EnqueueRequestsFromMapFunc(func(_ context.Context, o client.Object) []reconcile.Request {
		return []reconcile.Request{{NamespacedName: client.ObjectKeyFromObject(o)}}
	})
	err = ctrl.NewControllerManagedBy(manager).For(&networkingv1.Ingress{}).
		Watches(&corev1.Service{}, same).Watches(&corev1.Secret{}, same).Watches(&discoveryv1.EndpointSlice{}, same).Complete(r)
	if err != nil {
		return err
	}
	return manager.Start(ctx)
}

type reconciler struct {
	client.Client
	events events.EventRecorder
}

// Reconcile writes the status of an Ingress once all that it names is there.
func (r *reconciler) Reconcile(ctx context.Context, request ctrl.Request) (ctrl.Result, error) {
	ingress := &networkingv1.Ingress{}
	if err := r.Get(ctx, request.NamespacedName, ingress); err != nil {
		return ctrl.Result{}, client.IgnoreNotFound(err)
	}
	if class := ingress.Spec.IngressClassName; class == nil || *class != "small" {
		return ctrl.Result{}, nil
	}
	address, err := r.address(ctx, ingress)
	if err != nil {
		return ctrl.Result{}, err
	}
	status := networkingv1.IngressStatus{LoadBalancer: networkingv1.IngressLoadBalancerStatus{Ingress: []networkingv1.IngressLoadBalancerIngress{*address}}}
	if equality.Semantic.DeepEqual(ingress.Status, status) {
		return ctrl.Result{}, nil
	}
	ingress.Status = status
	if err := r.Status().Update(ctx, ingress); err != nil {
		return ctrl.Result{}, err
	}
	r.events.Eventf(ingress, nil, corev1.EventTypeNormal, "Sync", "Publish", "Scheduled for sync")
	return ctrl.Result{}, nil
}

func (r *reconciler) address(ctx context.Context, ingress *networkingv1.Ingress) (*networkingv1.IngressLoadBalancerIngress, error) {
	named := func(name string) types.NamespacedName {
		return types.NamespacedName{Namespace: ingress.Namespace, Name: name}
	}
	secret, service, slices := &corev1.Secret{}, &corev1.Service{}, &discoveryv1.EndpointSliceList{}
	if err := r.Get(ctx, named(ingress.Spec.TLS[0].SecretName), secret); err != nil {
		return nil, err
	}
	if err := r.Get(ctx, named(ingress.Spec.Rules[0].HTTP.Paths[0].Backend.Service.Name), service); err != nil {
		return nil, err
	}
	if err := r.List(ctx, slices, client.InNamespace(ingress.Namespace), client.MatchingLabels{discoveryv1.LabelServiceName: service.Name}); err != nil {
		return nil, err
	}
	for _, slice := range slices.Items {
		for _, endpoint := range slice.Endpoints {
			return &networkingv1.IngressLoadBalancerIngress{IP: endpoint.Addresses[0], Hostname: string(secret.Data["host"])}, nil
		}
	}
	return nil, fmt.Errorf("service %s has no endpoints", service.Name)
}
