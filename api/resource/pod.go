package resource

import (
	"fmt"
	"strings"

	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	apivalidation "k8s.io/apimachinery/pkg/api/validation"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/shepherd-project/shepherd/api/resource/internal/fieldsupport"
	"github.com/shepherd-project/shepherd/api/resource/internal/podspec"
	"github.com/shepherd-project/shepherd/api/wire"
)

var podKind = define(
	Kind{
		GVK: corev1.SchemeGroupVersion.WithKind("Pod"), Resource: "pods", Singular: "pod",
		ShortNames: []string{"po"}, Categories: []string{"all"}, Namespaced: true, UnconditionalUpdate: true,
		Subresources: []Subresource{
			{Name: "attach", GVK: corev1.SchemeGroupVersion.WithKind("PodAttachOptions"), Verbs: []string{"create", "get"}},
			{Name: "binding", GVK: corev1.SchemeGroupVersion.WithKind("Binding"), Verbs: []string{"create"}},
			{Name: "eviction", GVK: policyv1.SchemeGroupVersion.WithKind("Eviction"), Verbs: []string{"create"}},
			{Name: "ephemeralcontainers", GVK: corev1.SchemeGroupVersion.WithKind("Pod"), Verbs: []string{"get", "patch", "update"}},
			{Name: "exec", GVK: corev1.SchemeGroupVersion.WithKind("PodExecOptions"), Verbs: []string{"create", "get"}},
			{Name: "log", GVK: corev1.SchemeGroupVersion.WithKind("Pod"), Verbs: []string{"get"}},
			{Name: "portforward", GVK: corev1.SchemeGroupVersion.WithKind("PodPortForwardOptions"), Verbs: []string{"create", "get"}},
			{Name: "proxy", GVK: corev1.SchemeGroupVersion.WithKind("PodProxyOptions"), Verbs: []string{"create", "delete", "get", "patch", "update"}},
			{Name: "resize", GVK: corev1.SchemeGroupVersion.WithKind("Pod"), Verbs: []string{"get", "patch", "update"}},
		},
		FieldAliases: map[string]string{"spec.host": "spec.nodeName"},
	},
	func() *corev1.Pod { return &corev1.Pod{} },
	func() runtime.Object { return &corev1.PodList{} },
	strategy[*corev1.Pod]{
		name:     apivalidation.NameIsDNSSubdomain,
		defaults: podspec.DefaultPod,
		create: func(p *corev1.Pod) {
			podspec.MergeLabelKeys(&p.Spec, p.Labels)
			p.Status = corev1.PodStatus{Phase: corev1.PodPending, QOSClass: QOSClass(&p.Spec)}
			if len(p.Spec.SchedulingGates) > 0 {
				p.Status.Conditions = []corev1.PodCondition{{
					Type: corev1.PodScheduled, Status: corev1.ConditionFalse, Reason: corev1.PodReasonSchedulingGated,
					Message: "Scheduling is blocked due to non-empty scheduling gates", LastTransitionTime: p.CreationTimestamp,
				}}
			}
		},
		update:    podspec.KeepAdmissionDefaults,
		setStatus: func(dst, src *corev1.Pod) { dst.Status = src.Status },
		statusUpdate: func(n, o *corev1.Pod) {
			podspec.SyncPodIPs(&n.Status, &o.Status)
			if n.Status.QOSClass == "" {
				n.Status.QOSClass = o.Status.QOSClass
			}
		},
		spec:                 func(p *corev1.Pod) any { return p.Spec },
		validate:             podspec.ValidatePod,
		validateUpdate:       podspec.ValidateUpdate,
		validateStatusUpdate: podspec.ValidateStatusUpdate,
		fields:               podFields,
		columns:              podColumns,
		row:                  podRow,
		gracePeriod:          podGracePeriod,
	},
)

func podFields(p *corev1.Pod) fields.Set {
	ip := p.Status.PodIP
	if ip == "" && len(p.Status.PodIPs) > 0 {
		ip = p.Status.PodIPs[0].IP
	}
	return fields.Set{
		"spec.nodeName":            p.Spec.NodeName,
		"spec.restartPolicy":       string(p.Spec.RestartPolicy),
		"spec.schedulerName":       p.Spec.SchedulerName,
		"spec.serviceAccountName":  p.Spec.ServiceAccountName,
		"spec.hostNetwork":         fmt.Sprint(p.Spec.HostNetwork),
		"status.phase":             string(p.Status.Phase),
		"status.podIP":             ip,
		"status.podIPs":            ip,
		"status.nominatedNodeName": p.Status.NominatedNodeName,
	}
}

// podGracePeriod returns 0 for a pod that was never bound or has finished.
func podGracePeriod(p *corev1.Pod, requested *int64) int64 {
	grace := int64(corev1.DefaultTerminationGracePeriodSeconds)
	if p.Spec.TerminationGracePeriodSeconds != nil {
		grace = *p.Spec.TerminationGracePeriodSeconds
	}
	if requested != nil {
		grace = *requested
	}
	if grace < 0 {
		grace = 1
	}
	if p.Spec.NodeName == "" || wire.PodFinished(p) {
		return 0
	}
	return grace
}

// Bind assigns a pod to a node and sets its PodScheduled condition. It returns an error for a pod that
// is already bound or terminating. The caller owns the pod.
func Bind(p *corev1.Pod, node string, now metav1.Time) error {
	if p.Spec.NodeName != "" {
		return fmt.Errorf("pod %s is already assigned to node %q", p.Name, p.Spec.NodeName)
	}
	if p.DeletionTimestamp != nil {
		return fmt.Errorf("pod %s is being deleted, cannot be assigned to a host", p.Name)
	}
	p.Spec.NodeName = node
	SetPodCondition(p, corev1.PodCondition{
		Type: corev1.PodScheduled, Status: corev1.ConditionTrue, LastTransitionTime: now,
	})
	return nil
}

// SetPodCondition adds the condition or replaces the one of its type, keeping
// the transition time of an unchanged status.
func SetPodCondition(p *corev1.Pod, c corev1.PodCondition) {
	for i := range p.Status.Conditions {
		old := &p.Status.Conditions[i]
		if old.Type != c.Type {
			continue
		}
		if old.Status == c.Status {
			c.LastTransitionTime = old.LastTransitionTime
		}
		*old = c
		return
	}
	p.Status.Conditions = append(p.Status.Conditions, c)
}

// PrepareForDebug prepares and validates a write to the ephemeralcontainers subresource: it makes n
// the pod o with n's ephemeral containers. They can be added, but not changed or removed. The caller
// owns n.
func PrepareForDebug(n, o *corev1.Pod) field.ErrorList {
	containers, managed := n.Spec.EphemeralContainers, n.ManagedFields
	o.DeepCopyInto(n)
	n.Spec.EphemeralContainers, n.ManagedFields = containers, managed
	podKind.PrepareForUpdate(n, o)

	errs, at := podspec.ValidateEphemeralUpdate(n, o), specPath.Child("ephemeralContainers")
	rejected, _ := checkPodFields(n)
	for _, e := range rejected {
		if strings.HasPrefix(e.Field, at.String()) {
			errs = append(errs, e)
		}
	}
	return errs
}

var checkPodFields = fieldsupport.NewChecker[*corev1.Pod]().Check
