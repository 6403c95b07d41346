package grant

import (
	"context"
	"fmt"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/pager"
	"k8s.io/client-go/util/retry"
	podsecurity "k8s.io/pod-security-admission/api"
	"k8s.io/pod-security-admission/policy"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/access"
)

// fieldManager owns the label and the lock, so that applying the namespace's manifest keeps them.
const fieldManager = "shepherd-access"

// namespace is what Pod Security enforces in a namespace, and what stands against it.
type namespace struct {
	*corev1.Namespace
	// violations name the workloads and pods that baseline forbids, each with its reason. Where it is
	// enforced, only pods count, because a forbidden template creates none.
	violations []string
}

// enforced reports whether the level is at least baseline. An unknown one counts as restricted.
func (n namespace) enforced() bool {
	level, labelled := n.Labels[podsecurity.EnforceLevelLabel]
	return labelled && level != string(podsecurity.LevelPrivileged)
}

func (n namespace) locked() bool {
	return metav1.HasAnnotation(n.ObjectMeta, access.AnnotationPodSecurityLock)
}

// mayEnforce reports whether a grant may set the level baseline.
//
// Invariant: the label stops no pod that is expected to start. It would not stop a running pod, but
// its replacement, so templates count as well. A level that somebody has chosen stays, and
// kube-system is where storage and network drivers are installed later.
func (m *Manager) mayEnforce(ctx context.Context, n namespace) (bool, error) {
	if _, labelled := n.Labels[podsecurity.EnforceLevelLabel]; labelled || n.Name == metav1.NamespaceSystem {
		return false, nil
	}
	violations, err := m.violations(ctx, n)
	return err == nil && len(violations) == 0, err
}

// enforceBaseline sets the level if it may, and locks one that is enforced. It returns that level, or "".
func (m *Manager) enforceBaseline(ctx context.Context, name string) (level string, _ error) {
	err := retry.RetryOnConflict(retry.DefaultRetry, func() error {
		current, err := m.Client.CoreV1().Namespaces().Get(ctx, name, metav1.GetOptions{})
		if err != nil {
			return err
		}
		n := namespace{Namespace: current}
		if !n.enforced() {
			if may, err := m.mayEnforce(ctx, n); !may {
				return err
			}
			metav1.SetMetaDataLabel(&n.ObjectMeta, podsecurity.EnforceLevelLabel, string(podsecurity.LevelBaseline))
		}
		metav1.SetMetaDataAnnotation(&n.ObjectMeta, access.AnnotationPodSecurityLock, "true")
		stored, err := m.Client.CoreV1().Namespaces().Update(ctx, n.Namespace, metav1.UpdateOptions{FieldManager: fieldManager})
		if err == nil {
			level = stored.Labels[podsecurity.EnforceLevelLabel]
		}
		return err
	})
	return level, err
}

// namespace reads a namespace with its violations.
func (m *Manager) namespace(ctx context.Context, name string) (n namespace, err error) {
	if n.Namespace, err = m.Client.CoreV1().Namespaces().Get(ctx, name, metav1.GetOptions{}); err != nil {
		return n, err
	}
	n.violations, err = m.violations(ctx, n)
	return n, err
}

// violations lists the objects as protobuf, because decoding JSON would be most of a grant's time in a large namespace.
func (m *Manager) violations(ctx context.Context, n namespace) (found []string, _ error) {
	checks, err := policy.NewEvaluator(policy.DefaultChecks(), nil)
	if err != nil {
		return nil, err
	}
	baseline := podsecurity.LevelVersion{Level: podsecurity.LevelBaseline, Version: podsecurity.LatestVersion()}
	if pinned, err := podsecurity.ParseVersion(n.Labels[podsecurity.EnforceVersionLabel]); err == nil {
		baseline.Version = pinned
	}
	core, apps, batch := m.Client.CoreV1().RESTClient(), m.Client.AppsV1().RESTClient(), m.Client.BatchV1().RESTClient()
	for _, kind := range []struct {
		client rest.Interface
		name   string
	}{
		{apps, "deployment"}, {apps, "statefulset"}, {apps, "daemonset"}, {batch, "cronjob"},
		{batch, "job"}, {apps, "replicaset"}, {core, "replicationcontroller"}, {core, "pod"},
	} {
		if n.enforced() && kind.name != "pod" {
			continue
		}
		pages := pager.New(func(ctx context.Context, options metav1.ListOptions) (runtime.Object, error) {
			return kind.client.Get().UseProtobufAsDefault().Namespace(n.Name).Resource(kind.name+"s").
				SpecificallyVersionedParams(&options, metav1.ParameterCodec, metav1.SchemeGroupVersion).Do(ctx).Get()
		})
		err := pages.EachListItem(ctx, metav1.ListOptions{}, func(obj runtime.Object) error {
			pod := activeTemplate(obj)
			if pod == nil {
				return nil
			}
			if result := policy.AggregateCheckResults(checks.EvaluatePod(baseline, &pod.ObjectMeta, &pod.Spec)); !result.Allowed {
				found = append(found, fmt.Sprintf("%s/%s (%s)", kind.name, obj.(metav1.Object).GetName(), result.ForbiddenReason()))
			}
			return nil
		})
		if err != nil {
			return nil, err
		}
	}
	return found, nil
}

// activeTemplate returns the pod that an object is or creates. It returns nil for what has
// finished, and for the history of a Deployment.
func activeTemplate(obj runtime.Object) *corev1.PodTemplateSpec {
	switch o := obj.(type) {
	case *appsv1.Deployment:
		return &o.Spec.Template
	case *appsv1.StatefulSet:
		return &o.Spec.Template
	case *appsv1.DaemonSet:
		return &o.Spec.Template
	case *batchv1.CronJob:
		return &o.Spec.JobTemplate.Spec.Template
	case *corev1.ReplicationController:
		return o.Spec.Template
	case *appsv1.ReplicaSet:
		if metav1.GetControllerOf(o) == nil || ptr.Deref(o.Spec.Replicas, 1) > 0 {
			return &o.Spec.Template
		}
	case *batchv1.Job:
		finished := slices.ContainsFunc(o.Status.Conditions, func(c batchv1.JobCondition) bool {
			return c.Status == corev1.ConditionTrue && (c.Type == batchv1.JobComplete || c.Type == batchv1.JobFailed)
		})
		if !finished {
			return &o.Spec.Template
		}
	case *corev1.Pod:
		if !wire.PodFinished(o) {
			return &corev1.PodTemplateSpec{ObjectMeta: o.ObjectMeta, Spec: o.Spec}
		}
	}
	return nil
}
