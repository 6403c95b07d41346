// Package res names resources as they appear in the keys of the store.
package res

import (
	"strings"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/fsm"
)

// The built-in resources.
const (
	APIServices            = "apiservices.apiregistration.k8s.io"
	Attachments            = "volumeattachments.storage.k8s.io"
	AttributesClasses      = "volumeattributesclasses.storage.k8s.io"
	Autoscalers            = "horizontalpodautoscalers.autoscaling"
	CRDs                   = resource.DefinitionResource
	CSIDrivers             = "csidrivers.storage.k8s.io"
	CSINodes               = "csinodes.storage.k8s.io"
	Capacities             = "csistoragecapacities.storage.k8s.io"
	CertificateRequests    = "certificatesigningrequests.certificates.k8s.io"
	Claims                 = "persistentvolumeclaims"
	ClusterRoleBindings    = "clusterrolebindings.rbac.authorization.k8s.io"
	ClusterRoles           = "clusterroles.rbac.authorization.k8s.io"
	ConfigMaps             = "configmaps"
	ControllerRevisions    = "controllerrevisions.apps"
	CronJobs               = "cronjobs.batch"
	DaemonSets             = "daemonsets.apps"
	Deployments            = "deployments.apps"
	DisruptionBudgets      = "poddisruptionbudgets.policy"
	EndpointSlices         = "endpointslices.discovery.k8s.io"
	Endpoints              = "endpoints"
	Events                 = "events"
	FlowSchemas            = "flowschemas.flowcontrol.apiserver.k8s.io"
	IPAddresses            = "ipaddresses.networking.k8s.io"
	IngressClasses         = "ingressclasses.networking.k8s.io"
	Ingresses              = "ingresses.networking.k8s.io"
	Jobs                   = "jobs.batch"
	Leases                 = "leases.coordination.k8s.io"
	LimitRanges            = "limitranges"
	Namespaces             = "namespaces"
	NetworkPolicies        = "networkpolicies.networking.k8s.io"
	Nodes                  = "nodes"
	Pods                   = "pods"
	PriorityClasses        = "priorityclasses.scheduling.k8s.io"
	PriorityLevels         = "prioritylevelconfigurations.flowcontrol.apiserver.k8s.io"
	Quotas                 = "resourcequotas"
	ReplicaSets            = "replicasets.apps"
	ReplicationControllers = "replicationcontrollers"
	Roles                  = "roles.rbac.authorization.k8s.io"
	RuntimeClasses         = "runtimeclasses.node.k8s.io"
	Secrets                = "secrets"
	ServiceAccounts        = "serviceaccounts"
	ServiceCIDRs           = "servicecidrs.networking.k8s.io"
	Services               = "services"
	StatefulSets           = "statefulsets.apps"
	StorageClasses         = "storageclasses.storage.k8s.io"
	Volumes                = "persistentvolumes"
)

// The custom resources of Gateway API.
const (
	GatewayClasses = "gatewayclasses.gateway.networking.k8s.io"
	Gateways       = "gateways.gateway.networking.k8s.io"
	HTTPRoutes     = "httproutes.gateway.networking.k8s.io"
)

// IsCustom reports whether a resource in a key is that of a CRD.
func IsCustom(name string) bool {
	return strings.Contains(name, ".") && resource.ByGroupResource(name) == nil && !(fsm.Key{Resource: name}).Internal()
}

// Custom returns the custom resources that have objects.
func Custom(v *fsm.View) (names []string) {
	for _, name := range v.Resources() {
		if IsCustom(name) {
			names = append(names, name)
		}
	}
	return names
}
