package monitor

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	policyv1 "k8s.io/api/policy/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/shepherd-project/shepherd/api/findings"
	"github.com/shepherd-project/shepherd/api/ingress"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/fsm"
)

// objects keeps what matters of each stored object, so that a pass decodes only those that have changed.
// The shared resource.Decoder would not do: a scan of a large cluster would empty its cache for everybody.
type objects struct {
	pass  uint64
	cache map[cacheKey]*entry // of the objects that are read by name
	lists map[string][]*entry // by resource, in the order of their keys
}

// cacheKey does not keep the stored bytes alive. A revision belongs to one version of one object.
type cacheKey struct {
	revision uint64
	leaf     bool
}

type entry struct {
	key      fsm.Key
	revision uint64
	value    any
	err      error
	pass     uint64 // that has last used it
}

// reading is one pass over a view.
type reading struct {
	*objects
	view  *fsm.View
	state *findings.State
}

// begin starts a pass, which records its errors in s.Missing.
func (o *objects) begin(view *fsm.View, s *findings.State) reading {
	if o.cache == nil {
		o.cache = map[cacheKey]*entry{}
		o.lists = map[string][]*entry{}
	}
	for key, e := range o.cache {
		if e.pass != o.pass {
			delete(o.cache, key)
		}
	}
	o.pass++
	s.Missing = map[string]error{}
	return reading{o, view, s}
}

func (o *objects) read(view *fsm.View, s *findings.State) {
	r := o.begin(view, s)
	s.RestoreUnconfirmed = view.RestoreUnconfirmed()
	s.Certificate = r.certificate
	s.Nodes = list(r, "nodes", "", "", whole[*corev1.Node])
	s.Pods = list(r, "pods", "", "", trimPod)
	s.Warnings = list(r, "events", "", "", trimEvent)
	s.Services = list(r, "services", "", "", whole[*corev1.Service])
	s.EndpointSlices = list(r, "endpointslices", "discovery.k8s.io", "", whole[*discoveryv1.EndpointSlice])
	s.Claims = list(r, "persistentvolumeclaims", "", "", whole[*corev1.PersistentVolumeClaim])
	s.Volumes = list(r, "persistentvolumes", "", "", whole[*corev1.PersistentVolume])
	s.Budgets = list(r, "poddisruptionbudgets", "policy", "", whole[*policyv1.PodDisruptionBudget])
	s.StorageClasses = list(r, "storageclasses", "storage.k8s.io", "", whole[*storagev1.StorageClass])
	s.Attachments = list(r, "volumeattachments", "storage.k8s.io", "", whole[*storagev1.VolumeAttachment])
	s.IngressClasses = list(r, "ingressclasses", "networking.k8s.io", "", whole[*networkingv1.IngressClass])
	s.Ingresses = list(r, "ingresses", "networking.k8s.io", "", whole[*networkingv1.Ingress])
	s.GatewayClasses = list(r, "gatewayclasses", gatewayv1.GroupName, "", custom[gatewayv1.GatewayClass])
	s.Gateways = list(r, "gateways", gatewayv1.GroupName, "", custom[gatewayv1.Gateway])
	s.HTTPRoutes = list(r, "httproutes", gatewayv1.GroupName, "", custom[gatewayv1.HTTPRoute])
	for _, plural := range ingress.OtherRouteResources() {
		s.OtherRoutes = append(s.OtherRoutes, list(r, plural, gatewayv1.GroupName, "", custom[ingress.OtherRoute])...)
	}
	s.IngressRecords = list(r, "configmaps", "", wire.IngressNamespace, ingressRecord)
	s.NamespaceLabels = r.namespaceLabels
	s.Issued = list(r, "secrets", "", metav1.NamespaceSystem, issued)
	for _, k := range findings.ControllerKinds() {
		s.Controllers = append(s.Controllers, list(r, k.Resource, k.Group, "", func(obj any) (*findings.Controller, error) {
			c := &findings.Controller{}
			obj.(metav1.Object).SetManagedFields(nil)
			err := convert(obj, c)
			c.Kind = k.Name
			return c, err
		})...)
	}
	if stored := view.Get(fsm.Key{Resource: "configmaps", Namespace: wire.ImportRecordNamespace, Name: wire.ImportRecordName}); stored != nil {
		if record, err := derive(r, stored, false, whole[*corev1.ConfigMap]); err == nil { // an import rewrites a bad one
			s.ImportedImages = record.Data[wire.ImportRecordKey]
		}
	}
}

// podDecoder keeps no objects. It lets the replicas of a workload share most of their specs.
var podDecoder = resource.NewDecoder(0)

// newEntry holds the result of keep, which owns its argument unless that is a pod.
func newEntry[T any](stored *fsm.Object, keep func(obj any) (*T, error)) *entry {
	e := &entry{key: stored.Key, revision: stored.Modified}
	decode := resource.Decode
	if stored.Key.Resource == "pods" {
		decode = podDecoder.Decode
	}
	var obj any
	if obj, e.err = decode(stored); e.err == nil {
		e.value, e.err = keep(obj)
	}
	return e
}

// derive returns the cached result of keep.
func derive[T any](r reading, stored *fsm.Object, leaf bool, keep func(obj any) (*T, error)) (*T, error) {
	key := cacheKey{stored.Modified, leaf}
	e := r.cache[key]
	if e == nil || e.key != stored.Key {
		e = newEntry(stored, keep)
		r.cache[key] = e
	}
	e.pass = r.pass
	value, _ := e.value.(*T)
	return value, e.err
}

// list leaves out the objects of which keep returns nil. It merges the stored objects with the entries of the
// previous pass, which have the same order. A pass lists each resource only once.
func list[T any](r reading, plural, group, namespace string, keep func(obj any) (*T, error)) (all []*T) {
	name := schema.GroupResource{Group: group, Resource: plural}.String()
	previous := r.lists[name]
	entries := make([]*entry, 0, len(previous))
	for stored := range r.view.List(name, namespace) {
		var e *entry
		e, previous = seek(previous, stored.Key)
		if e == nil || e.revision != stored.Modified {
			e = newEntry(stored, keep)
		}
		entries = append(entries, e)
		if e.err != nil {
			r.state.Missing[plural] = fmt.Errorf("%s: %w", stored.Key, e.err)
		} else if value := e.value.(*T); value != nil {
			all = append(all, value)
		}
	}
	r.lists[name] = entries
	return all
}

// seek returns the entry of a key, or nil, and the entries of the later keys.
func seek(sorted []*entry, key fsm.Key) (found *entry, later []*entry) {
	for i, e := range sorted {
		if e.key == key {
			return e, sorted[i+1:]
		}
		if e.key.Compare(key) > 0 {
			return nil, sorted[i:]
		}
	}
	return nil, nil
}

func whole[P metav1.Object](obj any) (P, error) {
	typed, ok := obj.(P)
	if !ok {
		return typed, fmt.Errorf("it is a %T", obj)
	}
	typed.SetManagedFields(nil)
	delete(typed.GetAnnotations(), corev1.LastAppliedConfigAnnotation)
	return typed, nil
}

// custom leaves out an object that does not fit its type. The ingress controller reports it.
func custom[T any](obj any) (*T, error) {
	typed := new(T)
	if convert(obj, typed) != nil {
		return nil, nil
	}
	any(typed).(metav1.Object).SetManagedFields(nil)
	return typed, nil
}

// trimPod copies what it changes, because the decoded pod is read-only.
func trimPod(obj any) (*corev1.Pod, error) {
	shared, ok := obj.(*corev1.Pod)
	if !ok {
		return nil, fmt.Errorf("it is a %T", obj)
	}
	pod := new(*shared)
	pod.Annotations = maps.Clone(pod.Annotations)
	pod.Spec.InitContainers = slices.Clone(pod.Spec.InitContainers)
	pod.Spec.Containers = slices.Clone(pod.Spec.Containers)
	pod.Spec.Volumes = slices.Clone(pod.Spec.Volumes)
	for _, containers := range [][]corev1.Container{pod.Spec.InitContainers, pod.Spec.Containers} {
		for i := range containers {
			c := &containers[i]
			c.Command, c.Args, c.Env, c.EnvFrom, c.LivenessProbe, c.Lifecycle, c.SecurityContext = nil, nil, nil, nil, nil, nil, nil
		}
	}
	for i := range pod.Spec.Volumes {
		pod.Spec.Volumes[i].Projected = nil
	}
	return whole[*corev1.Pod](pod)
}

func trimEvent(obj any) (*corev1.Event, error) {
	e, err := whole[*corev1.Event](obj)
	if err != nil || e.Type != corev1.EventTypeWarning {
		return nil, err
	}
	return e, nil
}

func ingressRecord(obj any) (*corev1.ConfigMap, error) {
	record, err := whole[*corev1.ConfigMap](obj)
	if err != nil || record.Labels[wire.LabelIngress] == "" {
		return nil, err
	}
	return record, nil
}

// namespaceLabels returns none for a namespace that cannot be read, as the ingress controller does.
func (r reading) namespaceLabels(name string) map[string]string {
	if stored := r.view.Get(fsm.Key{Resource: "namespaces", Name: name}); stored != nil {
		if namespace, err := derive(r, stored, false, whole[*corev1.Namespace]); err == nil {
			return namespace.Labels
		}
	}
	return nil
}

// issued skips a bad record, which the issuer rewrites.
func issued(obj any) (*wire.CertificateStatus, error) {
	secret, err := whole[*corev1.Secret](obj)
	status := &wire.CertificateStatus{}
	if err != nil || secret.Type != wire.CertificateSecretType || json.Unmarshal(secret.Data[wire.CertificateStatusKey], status) != nil {
		return nil, err
	}
	return status, nil
}

func (r reading) certificate(namespace, name string) (*x509.Certificate, error) {
	stored := r.view.Get(fsm.Key{Resource: "secrets", Namespace: namespace, Name: name})
	if stored == nil {
		return nil, apierrors.NewNotFound(corev1.Resource("secrets"), name)
	}
	return derive(r, stored, true, func(obj any) (*x509.Certificate, error) {
		secret, err := whole[*corev1.Secret](obj)
		if err != nil {
			return nil, err
		}
		pair, err := tls.X509KeyPair(secret.Data[corev1.TLSCertKey], secret.Data[corev1.TLSPrivateKeyKey])
		return pair.Leaf, err
	})
}
