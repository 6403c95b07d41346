package controllers

import (
	"math/rand/v2"
	"time"

	"k8s.io/apimachinery/pkg/runtime"

	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/fsm"
)

// Resources as they are named in keys.
const (
	resNamespaces      = "namespaces"
	resNodes           = "nodes"
	resPods            = "pods"
	resServices        = "services"
	resEndpoints       = "endpoints"
	resServiceAccounts = "serviceaccounts"
	resConfigMaps      = "configmaps"
	resEvents          = "events"
	resDeployments     = "deployments.apps"
	resReplicaSets     = "replicasets.apps"
	resJobs            = "jobs.batch"
	resCronJobs        = "cronjobs.batch"
	resDaemonSets      = "daemonsets.apps"
	resStatefulSets    = "statefulsets.apps"
	resEndpointSlices  = "endpointslices.discovery.k8s.io"
	resNetworkPolicies = "networkpolicies.networking.k8s.io"
	resIPAddresses     = "ipaddresses.networking.k8s.io"
	resServiceCIDRs    = "servicecidrs.networking.k8s.io"
	resClaims          = "persistentvolumeclaims"
	resVolumes         = "persistentvolumes"
	resStorageClasses  = "storageclasses.storage.k8s.io"
	resLeases          = "leases.coordination.k8s.io"
	resLimitRanges     = "limitranges"
	resRuntimeClasses  = "runtimeclasses.node.k8s.io"
	resQuotas          = "resourcequotas"
	resPriorityClasses = "priorityclasses.scheduling.k8s.io"
	resClusterRoles    = "clusterroles.rbac.authorization.k8s.io"

	resAttachments       = "volumeattachments.storage.k8s.io"
	resAttributesClasses = "volumeattributesclasses.storage.k8s.io"
	resCapacities        = "csistoragecapacities.storage.k8s.io"
	resCSIDrivers        = "csidrivers.storage.k8s.io"
	resCSINodes          = "csinodes.storage.k8s.io"

	resCertificateRequests    = "certificatesigningrequests.certificates.k8s.io"
	resControllerRevisions    = "controllerrevisions.apps"
	resReplicationControllers = "replicationcontrollers"
	resAutoscalers            = "horizontalpodautoscalers.autoscaling"
	resDisruptionBudgets      = "poddisruptionbudgets.policy"
	resClusterRoleBindings    = "clusterrolebindings.rbac.authorization.k8s.io"
)

// world is everything that a planner may look at. Its objects are shared, so a planner
// must copy an object before it changes it.
type world struct {
	now     time.Time // cluster time
	steps   fsm.Steps // of the cluster time; see adjust
	view    *fsm.View
	indexed *index.Snapshot // of view; see index
	decoder *resource.Decoder
	rand    *rand.Rand
	config  *Config
	// ages is the time since each node's last heartbeat, for controllers that gather it. If it is
	// nil, no node may be marked as lost. A node without an entry has sent none since the
	// controllers started.
	ages  map[string]time.Duration
	since time.Time // when the controllers of this term started
	// gathered is what the controller's gather function has collected for this pass, or nil.
	gathered any
	nodes    nodeCache // outlives the pass

	// denials are the new objects that admission has refused; see denied.
	denials map[fsm.Key]error

	// partial: this pass plans only the keys in scope, which are sorted. See keys.
	partial bool
	scope   []fsm.Key
	reads   int   // how many objects this pass has read
	err     error // the first one that could not be decoded
}

// at returns a copy of the world that reads another snapshot.
func (w *world) at(snapshot *index.Snapshot) *world {
	copied := *w
	copied.indexed, copied.view = snapshot, snapshot.View()
	return &copied
}

// gatheredAs returns world.gathered, or the zero value if the pass has gathered nothing.
func gatheredAs[T any](w *world) T {
	input, _ := w.gathered.(T)
	return input
}

// list returns the objects of a resource in a namespace, or in all for "".
func list[T runtime.Object](w *world, groupResource, namespace string) ([]T, error) {
	return resource.List[T](w.decoder, w.view, groupResource, namespace)
}

// get returns an object and whether it exists.
func get[T runtime.Object](w *world, groupResource, namespace, name string) (T, bool, error) {
	return resource.Get[T](w.decoder, w.view, groupResource, namespace, name)
}
