package plan

import (
	"math/rand/v2"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/controllers/internal/config"
	"github.com/shepherd-project/shepherd/fsm"
)

// World is everything that a planner may look at. Its objects are shared, so a planner
// must copy an object before it changes it.
type World struct {
	Now      time.Time // cluster time
	Steps    fsm.Steps // of the cluster time; see AdjustTime
	View     *fsm.View
	Snapshot *index.Snapshot // of view; see index
	Decoder  *resource.Decoder
	Rand     *rand.Rand
	Config   *config.Config
	// Ages is the time since each node's last heartbeat, for controllers that gather it. If it is
	// nil, no node may be marked as lost. A node without an entry has sent none since the
	// controllers started.
	Ages      map[string]time.Duration
	TermStart time.Time // when the controllers of this term started
	// Gathered is what the controller's gather function has collected for this pass, or nil.
	Gathered any
	Nodes    NodeCache // outlives the pass

	// Denials are the new objects that admission has refused; see Denied.
	Denials map[fsm.Key]error

	// Partial: this pass plans only the keys in scope, which are sorted. See keys.
	Partial bool
	Scope   []fsm.Key
	Reads   int   // how many objects this pass has read
	Err     error // the first one that could not be decoded
}

// At returns a copy of the world that reads another snapshot.
func (w *World) At(snapshot *index.Snapshot) *World {
	copied := *w
	copied.Snapshot, copied.View = snapshot, snapshot.View()
	return &copied
}

// GatheredAs returns World.Gathered, or the zero value if the pass has gathered nothing.
func GatheredAs[T any](w *World) T {
	input, _ := w.Gathered.(T)
	return input
}

func (w *World) HeartbeatAge(node string) time.Duration {
	if age, ok := w.Ages[node]; ok {
		return age
	}
	return w.Now.Sub(w.TermStart)
}

// NodeAge is how long ago the node was last heard of. It is never more than the age of the
// Node object, because the agent of a new node may be about to send its first heartbeat.
// A node that no server has heard of counts from the start of these controllers. Both
// rules can only make a lost node noticed later, never a live one look lost.
func (w *World) NodeAge(node *corev1.Node) time.Duration {
	return max(min(w.HeartbeatAge(node.Name), w.Elapsed(node.CreationTimestamp.Time)), 0)
}
