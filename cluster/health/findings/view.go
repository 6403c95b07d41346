package findings

import (
	"sync"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/volume/volumebackup"
	"github.com/shepherd-project/shepherd/cluster/health/findings/internal/nodeloss"
	"github.com/shepherd-project/shepherd/cluster/health/findings/internal/workload"
)

// view is the State, with what several checks derive from it. It holds no finding, and checks only read it, so
// their order does not matter. What costs much is derived at its first use.
type view struct {
	*State

	servers       []*server
	nodes         []*node
	downNodes     []*node
	cordonedNodes []*node
	nodeByName    map[string]*node
	// settling says that a node is drained, or has just left or returned, so that pods and VIPs may still move.
	settling bool
	// reference is how far the servers' median clock is ahead of Now, give or take spread.
	reference, spread time.Duration

	workloads workload.Result
	backups   map[name]volumebackup.Claim // see backupOf
	loss      nodeLoss

	// canReplicate reports whether two nodes can hold the copies of a replicated volume.
	canReplicate func() bool

	published   func() siteList
	replicated  func() []replicatedVolume
	images      func() []importedImage
	machines    func() []Machine
	pathFault   func() pathFault
	controllers func() map[nodeloss.Workload]*Controller
	indexes
}

// newView takes the forecast of the previous report, or nil.
func newView(s *State, cached *lossForecast) *view {
	v := &view{State: s, nodeByName: map[string]*node{}}
	v.controllers = sync.OnceValue(func() map[nodeloss.Workload]*Controller { return controllersByWorkload(v) })
	readServers(v)
	findReference(v)
	readNodes(v)
	if hasObjects(s) {
		v.workloads = judgeWorkloads(v)
		v.loss = forecastNodeLoss(v, cached)
	}
	v.canReplicate = sync.OnceValue(func() bool { return countReplicaHosts(v) >= 2 })
	v.published = sync.OnceValue(func() siteList { return listSites(v) })
	v.replicated = sync.OnceValue(func() []replicatedVolume { return listReplicated(v) })
	v.images = sync.OnceValue(func() []importedImage { return listImported(v) })
	v.machines = sync.OnceValue(func() []Machine { return listMachines(v) })
	v.pathFault = sync.OnceValue(func() pathFault { return findPathFault(v) })
	return v
}

func (v *view) clusterTime() time.Time { return v.Now.Add(v.reference) }

func (v *view) since(t time.Time) time.Duration { return v.clusterTime().Sub(t) }

func (v *view) age(o metav1.Object) time.Duration { return v.since(o.GetCreationTimestamp().Time) }

// missing returns the error of the first input that could not be read, or nil.
func (v *view) missing(inputs ...*Input) error {
	for _, in := range inputs {
		if err := v.Missing[in.Resource]; err != nil {
			return err
		}
	}
	return nil
}
