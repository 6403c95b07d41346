package controllers

import (
	"math/rand/v2"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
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
	// servers are the HOST:PORT addresses of the API servers; unfit are those of them that
	// cannot serve clients.
	servers, unfit []string
	// rootCA is the CA's certificate, in PEM; "" while it is not known.
	rootCA string
	// issueUser is nil where nobody can sign.
	issueUser IssueUser
	// ages says how long ago each node was heard of. It is nil if that is not known;
	// then no node is judged. A node without an age was not heard of since the start of
	// these controllers, which is since.
	ages  map[string]time.Duration
	since time.Time
	// usage is what agents measure, by their node. A node without is not known.
	usage      map[string]*wire.Usage
	extensions extensions
	// memory is what this controller remembers from earlier passes; see recall.
	memory *memory

	// denials are the new objects that admission has refused; see denied.
	denials map[fsm.Key]error

	// partial: this pass plans only the keys in scope, which are sorted. See keys.
	partial bool
	scope   []fsm.Key
	reads   int   // how many objects this pass has read
	err     error // the first one that could not be decoded
}

// memory is what a controller remembers from one pass to the next.
type memory struct {
	nodes   map[*fsm.Object]*corev1.Node // see allNodes
	waiting map[*fsm.Object]waitingPod   // see waitingPods
	// balancing: there are addresses of load balancers, so the ages of nodes are
	// needed.
	balancing bool
	// holding says since when each node has had such addresses; see noteHolders.
	holding  map[string]time.Time
	scaling  map[historyKey]*scalingHistory
	reworded time.Time        // see messageInterval
	needAges map[fsm.Key]bool // see haveAges
}

func newMemory() *memory { return &memory{} }

// recall returns the controller's memory, and makes one if there is none.
func (w *world) recall() *memory {
	if w.memory == nil {
		w.memory = newMemory()
	}
	return w.memory
}

// list returns the objects of a resource in a namespace, or in all for "".
func list[T runtime.Object](w *world, groupResource, namespace string) ([]T, error) {
	return resource.List[T](w.decoder, w.view, groupResource, namespace)
}

// get returns an object and whether it exists.
func get[T runtime.Object](w *world, groupResource, namespace, name string) (T, bool, error) {
	return resource.Get[T](w.decoder, w.view, groupResource, namespace, name)
}
