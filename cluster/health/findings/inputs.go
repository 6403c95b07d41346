package findings

import (
	"encoding/json"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	policyv1 "k8s.io/api/policy/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/shepherd-project/shepherd/api/ingress"
	"github.com/shepherd-project/shepherd/api/wire"
)

// Input is a list of objects that checks read. A loader passes each object of the list to Keep, and what is kept
// to Add. It records an error in State.Missing, under the resource. An Input is immutable.
type Input struct {
	Kind
	// ClusterScoped says that the objects are in no namespace.
	ClusterScoped bool
	// Custom says that a CustomResourceDefinition serves the kind, so a cluster may lack it.
	Custom bool
	// Namespace and Object, if set, are the only namespace and the only name that matter.
	Namespace, Object string
	// FieldSelector spares a client the objects that Keep would drop.
	FieldSelector string

	keep func(object any) (any, error)
	add  func(s *State, kept any)
}

// Inputs returns those of all checks.
func Inputs() (list []*Input) {
	for i := range checks {
		c := &checks[i]
		for _, in := range slices.Concat(c.uses, c.needs) {
			if !slices.Contains(list, in) {
				list = append(list, in)
			}
		}
	}
	return list
}

// Keep returns what the checks read of an object, or nil if the object does not matter. It takes a typed or
// unstructured object, or a json.RawMessage. It may change the object, unless that is a pod.
func (in *Input) Keep(object any) (kept any, err error) {
	kept, err = in.keep(object)
	if err != nil && in.Custom { // the object does not fit its type, and its controller reports that
		return nil, nil
	}
	return kept, err
}

// Add puts a result of Keep into a state. One result may be added to any number of states.
func (in *Input) Add(s *State, kept any) {
	if kept != nil {
		in.add(s, kept)
	}
}

const networkingGroup, storageGroup = "networking.k8s.io", "storage.k8s.io"

var (
	nodeInput = listOf(Input{Kind: Kind{"Node", "nodes", ""}, ClusterScoped: true},
		func(s *State) *[]*corev1.Node { return &s.Nodes })
	namespaceInput = listOf(Input{Kind: Kind{"Namespace", "namespaces", ""}, ClusterScoped: true},
		func(s *State) *[]*corev1.Namespace { return &s.Namespaces })
	podInput = partsOf(Input{Kind: Kind{"Pod", "pods", ""}}, trimPod,
		func(s *State) *[]*corev1.Pod { return &s.Pods })
	eventInput = partsOf(Input{Kind: Kind{"Event", "events", ""}, FieldSelector: "type=Warning"}, keepWarning,
		func(s *State) *[]*corev1.Event { return &s.Warnings })
	controllerInputs = listControllers()

	serviceInput = listOf(Input{Kind: Kind{"Service", "services", ""}},
		func(s *State) *[]*corev1.Service { return &s.Services })
	endpointSliceInput = listOf(Input{Kind: Kind{"EndpointSlice", "endpointslices", "discovery.k8s.io"}},
		func(s *State) *[]*discoveryv1.EndpointSlice { return &s.EndpointSlices })
	budgetInput = listOf(Input{Kind: Kind{"PodDisruptionBudget", "poddisruptionbudgets", "policy"}},
		func(s *State) *[]*policyv1.PodDisruptionBudget { return &s.Budgets })

	claimInput = listOf(Input{Kind: Kind{"PersistentVolumeClaim", claimResource, ""}},
		func(s *State) *[]*corev1.PersistentVolumeClaim { return &s.Claims })
	volumeInput = listOf(Input{Kind: Kind{"PersistentVolume", "persistentvolumes", ""}, ClusterScoped: true},
		func(s *State) *[]*corev1.PersistentVolume { return &s.Volumes })
	storageClassInput = listOf(Input{Kind: Kind{"StorageClass", "storageclasses", storageGroup}, ClusterScoped: true},
		func(s *State) *[]*storagev1.StorageClass { return &s.StorageClasses })
	attachmentInput = listOf(
		Input{Kind: Kind{"VolumeAttachment", "volumeattachments", storageGroup}, ClusterScoped: true},
		func(s *State) *[]*storagev1.VolumeAttachment { return &s.Attachments })

	ingressInput = listOf(Input{Kind: Kind{"Ingress", "ingresses", networkingGroup}},
		func(s *State) *[]*networkingv1.Ingress { return &s.Ingresses })
	ingressClassInput = listOf(
		Input{Kind: Kind{"IngressClass", "ingressclasses", networkingGroup}, ClusterScoped: true},
		func(s *State) *[]*networkingv1.IngressClass { return &s.IngressClasses })
	ingressRecordInput = partsOf(Input{Kind: configMaps, Namespace: wire.IngressNamespace}, keepIngressRecord,
		func(s *State) *[]*corev1.ConfigMap { return &s.IngressRecords })
	gatewayInput = listOf(Input{Kind: Kind{"Gateway", "gateways", gatewayv1.GroupName}, Custom: true},
		func(s *State) *[]*gatewayv1.Gateway { return &s.Gateways })
	gatewayClassInput = listOf(
		Input{Kind: Kind{"GatewayClass", "gatewayclasses", gatewayv1.GroupName}, Custom: true, ClusterScoped: true},
		func(s *State) *[]*gatewayv1.GatewayClass { return &s.GatewayClasses })
	httpRouteInput = listOf(Input{Kind: Kind{"HTTPRoute", "httproutes", gatewayv1.GroupName}, Custom: true},
		func(s *State) *[]*gatewayv1.HTTPRoute { return &s.HTTPRoutes })
	otherRouteInputs = listOtherRoutes()

	issuedInput = partsOf(Input{
		Kind: Kind{"Secret", "secrets", ""}, Namespace: metav1.NamespaceSystem,
		FieldSelector: "type=" + wire.CertificateSecretType,
	}, keepIssued, func(s *State) *[]*wire.CertificateStatus { return &s.Issued })
	importInput = newInput(
		Input{Kind: configMaps, Namespace: wire.ImportRecordNamespace, Object: wire.ImportRecordName},
		trimMetadata[corev1.ConfigMap],
		func(s *State, record *corev1.ConfigMap) { s.ImportedImages = record.Data[wire.ImportRecordKey] })
)

var configMaps = Kind{"ConfigMap", "configmaps", ""}

// listOf is for objects that the checks read whole.
func listOf[T any](in Input, list func(*State) *[]*T) *Input {
	return partsOf(in, trimMetadata[T], list)
}

// partsOf keeps the result of keep, unless that is nil.
func partsOf[T, Kept any](in Input, keep func(*T) *Kept, list func(*State) *[]*Kept) *Input {
	return newInput(in, keep, func(s *State, kept *Kept) {
		field := list(s)
		*field = append(*field, kept)
	})
}

func newInput[T, Kept any](in Input, keep func(*T) *Kept, add func(*State, *Kept)) *Input {
	in.add = func(s *State, kept any) { add(s, kept.(*Kept)) }
	in.keep = func(object any) (any, error) {
		typed, err := convert[T](object)
		if err != nil {
			return nil, err
		}
		if kept := keep(typed); kept != nil {
			return kept, nil
		}
		return nil, nil
	}
	return &in
}

// convert returns an object that has the type already, or else decodes its JSON.
func convert[T any](object any) (typed *T, err error) {
	if same, ok := object.(*T); ok {
		return same, nil
	}
	text, isJSON := object.(json.RawMessage)
	if !isJSON {
		if o, ok := object.(metav1.Object); ok {
			o.SetManagedFields(nil)
		}
		if text, err = json.Marshal(object); err != nil {
			return nil, err
		}
	}
	typed = new(T)
	return typed, json.Unmarshal(text, typed)
}

func listControllers() (list []*Input) {
	for _, kind := range ControllerKinds() {
		setKind := func(c *Controller) *Controller {
			c.Kind = kind.Name
			return c
		}
		list = append(list, partsOf(Input{Kind: kind}, setKind, func(s *State) *[]*Controller { return &s.Controllers }))
	}
	return list
}

func listOtherRoutes() (list []*Input) {
	for _, resource := range ingress.OtherRouteResources() {
		in := Input{Kind: Kind{Resource: resource, Group: gatewayv1.GroupName}, Custom: true}
		list = append(list, listOf(in, func(s *State) *[]*ingress.OtherRoute { return &s.OtherRoutes }))
	}
	return list
}

// trimMetadata drops what is as large as the rest of an object.
func trimMetadata[T any](object *T) *T {
	o := any(object).(metav1.Object)
	o.SetManagedFields(nil)
	delete(o.GetAnnotations(), corev1.LastAppliedConfigAnnotation)
	return object
}

// trimPod copies what it changes, because the replicas of a workload may share parts of their specs.
func trimPod(shared *corev1.Pod) *corev1.Pod {
	pod := new(*shared)
	pod.Annotations = maps.Clone(pod.Annotations)
	pod.Spec.InitContainers = slices.Clone(pod.Spec.InitContainers)
	pod.Spec.Containers = slices.Clone(pod.Spec.Containers)
	pod.Spec.Volumes = slices.Clone(pod.Spec.Volumes)
	for _, containers := range [][]corev1.Container{pod.Spec.InitContainers, pod.Spec.Containers} {
		for i := range containers {
			c := &containers[i]
			c.Command, c.Args, c.Env, c.EnvFrom = nil, nil, nil, nil
			c.LivenessProbe, c.Lifecycle, c.SecurityContext = nil, nil, nil
		}
	}
	for i := range pod.Spec.Volumes {
		pod.Spec.Volumes[i].Projected = nil
	}
	return trimMetadata(pod)
}

func keepWarning(e *corev1.Event) *corev1.Event {
	if e.Type == corev1.EventTypeNormal {
		return nil
	}
	return trimMetadata(e)
}

func keepIngressRecord(record *corev1.ConfigMap) *corev1.ConfigMap {
	if record.Labels[wire.LabelIngress] == "" {
		return nil
	}
	return trimMetadata(record)
}

// keepIssued skips a bad record, which the issuer rewrites.
func keepIssued(secret *corev1.Secret) *wire.CertificateStatus {
	status := &wire.CertificateStatus{}
	if secret.Type != wire.CertificateSecretType {
		return nil
	}
	if json.Unmarshal(secret.Data[wire.CertificateStatusKey], status) != nil {
		return nil
	}
	return status
}
