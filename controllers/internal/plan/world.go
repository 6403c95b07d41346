package plan

import (
	"math/rand/v2"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/config"
	"github.com/shepherd-project/shepherd/fsm"
)

// World is everything that a planner may look at. Its objects are shared, so a planner
// must copy an object before it changes it.
type World struct {
	Now      time.Time // cluster time
	Steps    fsm.Steps // of the cluster time; see AdjustTime
	View     *fsm.View
	Snapshot *index.Snapshot // of View; read it through Index
	Decoder  *resource.Decoder
	Rand     *rand.Rand
	Config   *config.Config
	// Ages is the time since each node's last heartbeat, for controllers that gather it. If it is
	// nil, no node may be marked as lost. A node without an entry has sent none since the
	// controllers started.
	Ages map[string]time.Duration
	// TimeoutScale is above 1 while the servers respond late. It is gathered with Ages.
	TimeoutScale int
	// Reports are the agents' reports of silent nodes, by observer. They are gathered with Ages. If
	// they are nil, nothing is known of the probes.
	Reports   map[string]wire.ProbeReport
	TermStart time.Time // when the controllers of this term started
	// Gathered is what the controller's Gather function has collected for this pass, or nil.
	Gathered any
	Nodes    NodeCache // outlives the pass

	// Denials are the new objects that admission has rejected; see Denied.
	Denials map[fsm.Key]error

	// Partial is set if this pass plans only the keys in Scope, which are sorted. See Keys.
	Partial   bool
	Scope     []fsm.Key
	Reads     int   // how many objects this pass has read
	ReadBytes int   // their estimated memory
	Err       error // the first error of decoding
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

// HeartbeatAge returns the time since a node's last heartbeat, or since the start of the term if no
// server has received one.
func (w *World) HeartbeatAge(node string) time.Duration {
	if age, ok := w.Ages[node]; ok {
		return age
	}
	return w.Now.Sub(w.TermStart)
}

// NodeAge is HeartbeatAge, but at most the age of the Node object: the agent of a new node may be
// about to send its first heartbeat. Both fallbacks can only delay the detection of a lost node,
// and never make a live one look lost.
func (w *World) NodeAge(node *corev1.Node) time.Duration {
	return max(min(w.HeartbeatAge(node.Name), w.Elapsed(node.CreationTimestamp.Time)), 0)
}
