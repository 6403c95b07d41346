// Command operator is an operator as kubebuilder lays them out: a CRD in two versions, webhooks for
// conversion, defaults and validation, leader election, a finalizer and an owned object.
package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes/scheme"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/controller/controllerutil"
	"sigs.k8s.io/controller-runtime/pkg/log/zap"
	"sigs.k8s.io/controller-runtime/pkg/webhook"
	"sigs.k8s.io/controller-runtime/pkg/webhook/admission"
)

const finalizer = group + "/cleanup"

func main() {
	ctrl.SetLogger(zap.New())
	if err := run(ctrl.SetupSignalHandler()); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context) error {
	addWidgets(scheme.Scheme)
	manager, err := ctrl.NewManager(ctrl.GetConfigOrDie(), ctrl.Options{
		LeaderElection: true, LeaderElectionID: "operator", LeaderElectionReleaseOnCancel: true,
		WebhookServer: webhook.NewServer(webhook.Options{CertDir: "/tls"}),
	})
	if err != nil {
		return err
	}
	o := operator{manager.GetClient()}
	if err := ctrl.NewWebhookManagedBy(manager, &Widget{}).WithDefaulter(o).WithValidator(o).Complete(); err != nil {
		return err
	}
	if err := ctrl.NewControllerManagedBy(manager).For(&Widget{}).Owns(&corev1.ConfigMap{}).Complete(o); err != nil {
		return err
	}
	return manager.Start(ctx)
}

type operator struct{ client.Client }

// Reconcile copies spec.replicas to a ConfigMap, and then to the status.
func (o operator) Reconcile(ctx context.Context, request ctrl.Request) (done ctrl.Result, err error) {
	w := &Widget{}
	if err := o.Get(ctx, request.NamespacedName, w); err != nil {
		return done, client.IgnoreNotFound(err)
	}
	if w.DeletionTimestamp != nil {
		controllerutil.RemoveFinalizer(w, finalizer)
		return done, o.Update(ctx, w)
	}
	if controllerutil.AddFinalizer(w, finalizer) {
		return done, o.Update(ctx, w)
	}
	config := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: w.Namespace, Name: w.Name}}
	_, err = controllerutil.CreateOrPatch(ctx, o, config, func() error {
		config.Labels, config.Data = map[string]string{"widget": w.Name}, map[string]string{"replicas": fmt.Sprint(w.Spec.Replicas)}
		return ctrl.SetControllerReference(w, config, o.Scheme())
	})
	if err != nil {
		return done, err
	}
	w.Status.Replicas = w.Spec.Replicas
	return done, o.Status().Update(ctx, w)
}

func (operator) Default(_ context.Context, w *Widget) error {
	w.Spec.Replicas = cmp.Or(w.Spec.Replicas, 2)
	return nil
}

// ValidateCreate lets a test kill a server during a call. The first call for a Widget with the
// annotation "hold" creates the ConfigMap that it names, and does not respond.
func (o operator) ValidateCreate(ctx context.Context, w *Widget) (admission.Warnings, error) {
	if name := w.Annotations["hold"]; name != "" {
		err := o.Create(ctx, &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: w.Namespace, Name: name}})
		for err != nil && !apierrors.IsAlreadyExists(err) && ctx.Err() == nil { // its connection may be to the dead server
			err = o.Create(ctx, &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: w.Namespace, Name: name}})
		}
		if !apierrors.IsAlreadyExists(err) {
			<-ctx.Done()
			return nil, ctx.Err()
		}
	}
	return o.ValidateUpdate(ctx, nil, w)
}

func (operator) ValidateUpdate(_ context.Context, _, w *Widget) (admission.Warnings, error) {
	switch {
	case w.Spec.Replicas > 9:
		return nil, errors.New("at most 9 replicas")
	case w.Spec.Replicas == 1:
		return admission.Warnings{"one replica is not redundant"}, nil
	}
	return nil, nil
}

func (operator) ValidateDelete(context.Context, *Widget) (admission.Warnings, error) { return nil, nil }
