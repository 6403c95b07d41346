package resource

import (
	"reflect"
	"slices"

	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
)

// kinds is the table, in the order of discovery.
var kinds = []*Kind{
	configMapKind,
	endpointsKind,
	eventKind,
	limitRangeKind,
	namespaceKind,
	nodeKind,
	persistentVolumeKind,
	persistentVolumeClaimKind,
	podKind,
	podTemplateKind,
	replicationControllerKind,
	resourceQuotaKind,
	secretKind,
	serviceKind,
	serviceAccountKind,
	controllerRevisionKind,
	daemonSetKind,
	deploymentKind,
	replicaSetKind,
	statefulSetKind,
	autoscalerKind,
	cronJobKind,
	jobKind,
	certificateRequestKind,
	leaseKind,
	endpointSliceKind,
	ingressKind,
	ingressClassKind,
	ipAddressKind,
	networkPolicyKind,
	serviceCIDRKind,
	runtimeClassKind,
	disruptionBudgetKind,
	roleKind,
	roleBindingKind,
	clusterRoleKind,
	clusterRoleBindingKind,
	priorityClassKind,
	CSIDrivers,
	CSINodes,
	CSIStorageCapacities,
	storageClassKind,
	VolumeAttachments,
	VolumeAttributesClasses,
	mutatingPolicyKind,
	mutatingBindingKind,
	mutatingWebhooksKind,
	validatingPolicyKind,
	validatingBindingKind,
	validatingWebhooksKind,
	CustomResourceDefinitions,
	apiServiceKind,
	flowSchemaKind,
	priorityLevelKind,
}

// alternateVersions serve the objects of stored kinds in another API group or version.
var alternateVersions = []*Kind{eventV1Kind, autoscalerV1Kind}

var (
	byGVR           = map[schema.GroupVersionResource]*Kind{}
	byGroupResource = map[string]*Kind{}
	byGVK           = map[schema.GroupVersionKind]*Kind{}
	byType          = map[reflect.Type]*Kind{}
)

func init() {
	for _, k := range Described() {
		byGVR[k.GVR()] = k
		byGVK[k.GVK] = k
		byType[reflect.TypeOf(k.New())] = k
	}
	for _, k := range kinds {
		byGroupResource[k.GroupResource()] = k
	}
	for _, k := range virtualKinds {
		byGVR[k.GVR()] = k
	}
}

// virtualKinds are served but not stored.
var virtualKinds = []*Kind{componentStatusKind, defineNodeMetrics(metricsV1), definePodMetrics(metricsV1), NodeMetrics, PodMetrics}

// All returns every kind that is stored, core first. The slice must not be changed.
func All() []*Kind { return kinds }

// Described returns All and their alternate versions: the kinds that have an OpenAPI schema.
func Described() []*Kind { return slices.Concat(kinds, alternateVersions) }

// Served returns every kind that clients can request: Described, and the kinds that are not stored.
func Served() []*Kind { return slices.Concat(kinds, alternateVersions, virtualKinds) }

// ByResource returns the kind that a URL names, or nil: one of Served.
func ByResource(gvr schema.GroupVersionResource) *Kind { return byGVR[gvr] }

// ByGroupResource returns the kind of a key's Resource ("deployments.apps"),
// or nil.
func ByGroupResource(groupResource string) *Kind { return byGroupResource[groupResource] }

// ByKind returns the kind of an object's apiVersion and kind, or nil.
func ByKind(gvk schema.GroupVersionKind) *Kind { return byGVK[gvk] }

// ForObject returns the kind of an object by its Go type, or by its apiVersion
// and kind when the type says nothing; nil if it is neither built in nor a Custom.
func ForObject(obj runtime.Object) *Kind {
	if k := byType[reflect.TypeOf(obj)]; k != nil {
		return k
	}
	if c, ok := obj.(*Custom); ok {
		return c.resolveKind()
	}
	return byGVK[obj.GetObjectKind().GroupVersionKind()]
}
