package main

import (
	"context"
	"errors"
	"fmt"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	policyv1 "k8s.io/api/policy/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
)

const (
	namespace    = "default" // one for all: the worst case for a scan
	podCIDR      = "10.64.0.0/10"
	podsPerNode  = 50
	podsPerApp   = 10
	podsPerGuard = 100 // for each disruption budget and NetworkPolicy

	// Kubernetes' published limit has fewer pods on a node.
	limitPods, limitNodes = 150000, 5000
)

func nodesFor(pods int) int {
	if pods >= limitPods {
		return pods / (limitPods / limitNodes)
	}
	return max(1, pods/podsPerNode)
}

func appName(i int) string                { return fmt.Sprint("app-", i) }
func named(name string) metav1.ObjectMeta { return metav1.ObjectMeta{Name: name} }

func selecting(app string) *metav1.LabelSelector {
	return &metav1.LabelSelector{MatchLabels: map[string]string{"app": app}}
}

func template(app string) corev1.PodTemplateSpec {
	requests := corev1.ResourceList{"cpu": resource.MustParse("100m"), "memory": resource.MustParse("64Mi")}
	return corev1.PodTemplateSpec{
		ObjectMeta: metav1.ObjectMeta{Labels: selecting(app).MatchLabels},
		Spec:       corev1.PodSpec{Containers: []corev1.Container{{Name: "web", Image: "demo/web:1", Resources: corev1.ResourceRequirements{Requests: requests}}}},
	}
}

// deploy creates a Deployment and its Service.
func (r *run) deploy(ctx context.Context, app string, replicas int32) error {
	c := r.plane.admin()
	if err := create(ctx, r, c.AppsV1().Deployments(namespace).Create, &appsv1.Deployment{ObjectMeta: named(app),
		Spec: appsv1.DeploymentSpec{Replicas: &replicas, Selector: selecting(app), Template: template(app)}}); err != nil {
		return err
	}
	return create(ctx, r, c.CoreV1().Services(namespace).Create, &corev1.Service{ObjectMeta: named(app),
		Spec: corev1.ServiceSpec{Selector: selecting(app).MatchLabels, Ports: []corev1.ServicePort{{Port: 80}}}})
}

func (r *run) createJob(ctx context.Context, app string) error {
	job := &batchv1.Job{ObjectMeta: named(app), Spec: batchv1.JobSpec{Template: template(app)}}
	job.Spec.Template.Spec.RestartPolicy = corev1.RestartPolicyNever
	return create(ctx, r, r.plane.admin().BatchV1().Jobs(namespace).Create, job)
}

func (r *run) createStatefulSet(ctx context.Context, app string) error {
	return create(ctx, r, r.plane.admin().AppsV1().StatefulSets(namespace).Create, &appsv1.StatefulSet{ObjectMeta: named(app),
		Spec: appsv1.StatefulSetSpec{ServiceName: app, Selector: selecting(app), Template: template(app)}})
}

// guard gives an app a disruption budget and a NetworkPolicy.
func (r *run) guard(ctx context.Context, app string) error {
	c := r.plane.admin()
	return errors.Join(
		create(ctx, r, c.PolicyV1().PodDisruptionBudgets(namespace).Create, &policyv1.PodDisruptionBudget{ObjectMeta: named(app),
			Spec: policyv1.PodDisruptionBudgetSpec{Selector: selecting(app), MaxUnavailable: new(intstr.FromInt32(1))}}),
		create(ctx, r, c.NetworkingV1().NetworkPolicies(namespace).Create, &networkingv1.NetworkPolicy{ObjectMeta: named(app),
			Spec: networkingv1.NetworkPolicySpec{PodSelector: *selecting(app),
				Ingress: []networkingv1.NetworkPolicyIngressRule{{From: []networkingv1.NetworkPolicyPeer{{PodSelector: selecting(app)}}}}}}))
}

// addGuards puts all pods under a quota, and guards a tenth of the apps.
func (r *run) addGuards(ctx context.Context) error {
	quotas := r.plane.admin().CoreV1().ResourceQuotas(namespace)
	hard := corev1.ResourceList{"pods": resource.MustParse("1M"), "requests.cpu": resource.MustParse("1M")}
	if err := errors.Join(
		create(ctx, r, quotas.Create, &corev1.ResourceQuota{ObjectMeta: named("all"), Spec: corev1.ResourceQuotaSpec{Hard: hard}}),
		parallel(ctx, 0, r.size/podsPerGuard, func(ctx context.Context, i int) error { return r.guard(ctx, appName(i)) }),
	); err != nil {
		return err
	}
	return poll(ctx, func(ctx context.Context) error {
		quota, err := quotas.Get(ctx, "all", metav1.GetOptions{})
		if err == nil && quota.Status.Used.Pods().Value() < int64(r.size) {
			err = errors.New("the quota has not counted the pods")
		}
		return err
	})
}

func (r *run) removeGuards(ctx context.Context) error {
	c, how, all := r.plane.admin(), metav1.DeleteOptions{}, metav1.ListOptions{}
	return errors.Join(c.CoreV1().ResourceQuotas(namespace).DeleteCollection(ctx, how, all),
		c.PolicyV1().PodDisruptionBudgets(namespace).DeleteCollection(ctx, how, all),
		c.NetworkingV1().NetworkPolicies(namespace).DeleteCollection(ctx, how, all))
}
