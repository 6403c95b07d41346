package workload

import (
	"bytes"
	"encoding/json"
	"hash/crc32"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/wire"
)

type template struct {
	Metadata struct {
		Labels      map[string]string
		Annotations digest
	}
	Spec podSpec
}

// restarts reports whether a template has other annotations than an earlier one, and the same spec.
func (t *template) restarts(earlier *template) bool {
	return t.Spec.digest == earlier.Spec.digest && t.Metadata.Annotations != earlier.Metadata.Annotations
}

// digest stands for a JSON value that is only compared.
type digest uint32

// UnmarshalJSON implements json.Unmarshaler.
func (d *digest) UnmarshalJSON(text []byte) error {
	*d = digest(crc32.ChecksumIEEE(text))
	return nil
}

// podSpec is what is kept of the spec in a template.
type podSpec struct {
	NodeName, ServiceAccountName string
	// Placement has only nodeSelector and affinity. It is nil unless the spec mentions wire.LabelControlPlane.
	Placement *corev1.PodSpec
	digest    digest
	hosts     hosts
	sources   []Source
	variables []Variable
}

// UnmarshalJSON implements json.Unmarshaler.
func (s *podSpec) UnmarshalJSON(text []byte) error {
	var spec struct {
		NodeName, ServiceAccountName string
		Containers, InitContainers   []container
		Volumes                      []volume
	}
	if err := json.Unmarshal(text, &spec); err != nil {
		return err
	}
	*s = podSpec{NodeName: spec.NodeName, ServiceAccountName: spec.ServiceAccountName}
	if bytes.Contains(text, []byte(wire.LabelControlPlane)) {
		var placement struct {
			NodeSelector map[string]string
			Affinity     *corev1.Affinity
		}
		if err := json.Unmarshal(text, &placement); err != nil {
			return err
		}
		s.Placement = &corev1.PodSpec{NodeSelector: placement.NodeSelector, Affinity: placement.Affinity}
	}
	for _, c := range append(spec.Containers, spec.InitContainers...) {
		s.readContainer(c)
	}
	for _, v := range spec.Volumes {
		s.addSource(configMaps, v.ConfigMap)
		s.addSource(secrets, reference{Name: v.Secret.SecretName})
		for _, part := range v.Projected.Sources {
			s.addSource(configMaps, part.ConfigMap)
			s.addSource(secrets, part.Secret)
		}
	}
	return s.digest.UnmarshalJSON(text)
}

// UnmarshalJSON implements json.Unmarshaler.
func (c *Controller) UnmarshalJSON(text []byte) error {
	type fields Controller // without this method
	err := json.Unmarshal(text, (*fields)(c))
	delete(c.Metadata.Annotations, corev1.LastAppliedConfigAnnotation) // it is as large as the object
	return err
}

// KeepsPodsInPlace reports whether a controller names its pods' node, or asks that they are not moved.
func KeepsPodsInPlace(c *Controller) bool {
	return c.Spec.Template.Spec.NodeName != "" || c.Metadata.Annotations[wire.AnnotationRebalance] == "false"
}

// HasMovablePods reports whether a controller declares that its pods need nothing of their nodes.
func HasMovablePods(c *Controller) bool {
	return c.Kind == "Deployment" && c.Metadata.Annotations[wire.AnnotationRebalance] == "true"
}

// HoldsBackRelease reports whether a controller is a paused Deployment whose pods all have an earlier template.
// One that is paused in the middle of a rollout is a canary.
func HoldsBackRelease(c *Controller) bool {
	status := &c.Status
	isCurrent := status.ObservedGeneration == c.Metadata.Generation
	return c.Spec.Paused && isCurrent && status.Replicas > 0 && status.UpdatedReplicas == 0
}

// ForbidsOverlap reports whether a controller is a CronJob that starts no run beside another.
func ForbidsOverlap(c *Controller) bool {
	return c.Spec.ConcurrencyPolicy == batchv1.ForbidConcurrent
}
