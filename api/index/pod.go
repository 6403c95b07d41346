package index

import (
	"cmp"
	"slices"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
)

func (e *entry) pod(pod *corev1.Pod) {
	if e.node = pod.Spec.NodeName; e.node != "" {
		e.add(OnNode(e.node))
		e.affinity(pod.Spec.Affinity)
	} else if wire.PodActive(pod) {
		e.add(Unscheduled)
		e.addIf(!parked(pod), Untried)
	}
	e.addIf(wire.PodFinished(pod) && pod.DeletionTimestamp == nil, Finished)
	e.addIf(slices.Contains(pod.Finalizers, batchv1.JobTrackingFinalizer), Uncounted)
	e.addIf(pod.Status.PodIP != "", Address(pods, pod.Status.PodIP))
	for _, ip := range pod.Status.PodIPs {
		e.add(Address(pods, ip.IP))
	}
	e.uses("serviceaccounts", pod.Namespace, cmp.Or(pod.Spec.ServiceAccountName, resource.DefaultAccount))
	for _, ref := range pod.Spec.ImagePullSecrets {
		e.uses(secrets, pod.Namespace, ref.Name)
	}
	for i := range pod.Spec.Volumes {
		e.volume(pod, &pod.Spec.Volumes[i])
	}
	for _, containers := range [][]corev1.Container{pod.Spec.InitContainers, pod.Spec.Containers} {
		for i := range containers {
			e.environment(containers[i].Env, containers[i].EnvFrom)
			for _, p := range containers[i].Ports {
				if p.HostPort != 0 || pod.Spec.HostNetwork {
					e.add(HostPort(cmp.Or(p.HostPort, p.ContainerPort)))
				}
			}
		}
	}
	for _, c := range pod.Spec.EphemeralContainers {
		e.environment(c.Env, c.EnvFrom)
	}
}

// parked reports whether the scheduler can leave an unscheduled pod out while it places others.
func parked(pod *corev1.Pod) bool {
	attracted := pod.Spec.Affinity != nil && pod.Spec.Affinity.PodAffinity != nil
	if attracted || len(pod.Spec.TopologySpreadConstraints) > 0 || pod.Status.NominatedNodeName != "" {
		return false
	}
	return slices.ContainsFunc(pod.Status.Conditions, func(c corev1.PodCondition) bool {
		return c.Type == corev1.PodScheduled && c.Status == corev1.ConditionFalse && c.Reason == corev1.PodReasonUnschedulable
	})
}

func (e *entry) affinity(a *corev1.Affinity) {
	if a == nil {
		return
	}
	var preferred []corev1.WeightedPodAffinityTerm // they count only in the pod's own namespace
	if a.PodAffinity != nil {
		preferred = a.PodAffinity.PreferredDuringSchedulingIgnoredDuringExecution
		for _, t := range a.PodAffinity.RequiredDuringSchedulingIgnoredDuringExecution {
			e.selects(t.LabelSelector) // for the pods that it selects, the term is a preference
		}
	}
	if anti := a.PodAntiAffinity; anti != nil {
		preferred = slices.Concat(preferred, anti.PreferredDuringSchedulingIgnoredDuringExecution)
		for _, t := range anti.RequiredDuringSchedulingIgnoredDuringExecution {
			if len(t.Namespaces) > 0 || t.NamespaceSelector != nil {
				e.add(e.selector(anyNamespace, t.LabelSelector))
			} else {
				e.selects(t.LabelSelector)
			}
		}
	}
	for _, t := range preferred {
		e.selects(t.PodAffinityTerm.LabelSelector)
	}
}

func (e *entry) volume(pod *corev1.Pod, v *corev1.Volume) {
	switch {
	case v.PersistentVolumeClaim != nil, v.Ephemeral != nil:
		e.addIf(v.Ephemeral != nil, Ephemeral)
		e.uses(claims, pod.Namespace, wire.VolumeClaim(pod, v))
	case v.CSI != nil && v.CSI.NodePublishSecretRef != nil:
		e.uses(secrets, pod.Namespace, v.CSI.NodePublishSecretRef.Name)
	case v.Secret != nil:
		e.uses(secrets, pod.Namespace, v.Secret.SecretName)
	case v.ConfigMap != nil:
		e.uses(configMaps, pod.Namespace, v.ConfigMap.Name)
	case v.Projected != nil:
		for _, source := range v.Projected.Sources {
			if source.Secret != nil {
				e.uses(secrets, pod.Namespace, source.Secret.Name)
			}
			if source.ConfigMap != nil {
				e.uses(configMaps, pod.Namespace, source.ConfigMap.Name)
			}
		}
	}
}

func (e *entry) environment(variables []corev1.EnvVar, sources []corev1.EnvFromSource) {
	for _, v := range variables {
		if from := v.ValueFrom; from != nil && from.SecretKeyRef != nil {
			e.uses(secrets, e.key.Namespace, from.SecretKeyRef.Name)
		}
		if from := v.ValueFrom; from != nil && from.ConfigMapKeyRef != nil {
			e.uses(configMaps, e.key.Namespace, from.ConfigMapKeyRef.Name)
		}
	}
	for _, source := range sources {
		if source.SecretRef != nil {
			e.uses(secrets, e.key.Namespace, source.SecretRef.Name)
		}
		if source.ConfigMapRef != nil {
			e.uses(configMaps, e.key.Namespace, source.ConfigMapRef.Name)
		}
	}
}
