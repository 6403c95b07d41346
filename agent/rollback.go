package agent

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strconv"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/rest"

	"github.com/shepherd-project/shepherd/agent/atomicfile"
	"github.com/shepherd-project/shepherd/agent/internal/problem"
	"github.com/shepherd-project/shepherd/agent/listwatch"
	"github.com/shepherd-project/shepherd/api/wire"
)

const (
	// checkpointInterval is the shortest time between two checkpoints.
	checkpointInterval = time.Second
)

var rolledBack = problem.Problem{
	Type: "ClusterRolledBack",
	Cause: "The servers have lost changes that this node has acted on: their data was rolled back to an older copy. " +
		"Its pods keep running, but it starts no new pods and removes none",
	Remedy: "to accept the older state and stop the pods that it lacks, run `sheepctl cluster confirm-restore`",
}

// rollbackGuard refuses pod lists after the servers' data was rolled back, until an
// administrator confirms that.
//
// A rollback shows as a revision that went back, but only until new writes overtake the old
// revision. So whenever pods come or go, the agent also increments a counter on its Lease, which
// other nodes do not watch. No other write can make up for a lost increment.
type rollbackGuard struct {
	path     string
	node     string
	client   *client
	source   *podSource
	problems *problem.Set
	// confirmation returns the Node's wire.AnnotationRollback.
	confirmation func() string

	mu    sync.Mutex
	state rollbackState
}

// rollbackState outlives the agent.
type rollbackState struct {
	Checkpoint checkpoint `json:"checkpoint"` // the last one that was acknowledged
	Detected   bool       `json:"detected,omitempty"`
	Used       []string   `json:"used,omitempty"` // confirmations; a later rollback may bring them back
}

type checkpoint struct {
	Lease types.UID `json:"lease"`
	Epoch uint64    `json:"epoch"`
	Count uint64    `json:"count"`

	version string // of the Lease
}

// lostIn reports whether stored is an earlier checkpoint. A new Lease or restore epoch proves nothing.
func (c checkpoint) lostIn(stored checkpoint) bool {
	return c.Lease != "" && c.Lease == stored.Lease && c.Epoch == stored.Epoch && stored.Count < c.Count
}

func (g *rollbackGuard) load() error {
	text, err := atomicfile.Read(g.path)
	if err == nil && text != "" {
		err = json.Unmarshal([]byte(text), &g.state)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("read %s: %w; remove the file to start without it", g.path, err)
	}
	if g.state.Detected {
		g.problems.Report(rolledBack)
	}
	return nil
}

func (g *rollbackGuard) saveLocked() error {
	data, err := json.Marshal(g.state)
	if err != nil {
		return err
	}
	return atomicfile.Write(g.path, data, 0o600)
}

// useLocked uses up a confirmation, and reports whether it was new.
func (g *rollbackGuard) useLocked(confirmation string) bool {
	if confirmation == "" || slices.Contains(g.state.Used, confirmation) {
		return false
	}
	g.state.Used = append(g.state.Used, confirmation)
	return true
}

func (g *rollbackGuard) last() (_ checkpoint, detected bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.state.Checkpoint, g.state.Detected
}

// follow is the pod source's reflector, with each list checked first.
func (g *rollbackGuard) follow() *listwatch.Reflector {
	f := g.source.follow(g.client, g.node)
	list, replace := f.List, f.Replace
	var lost bool
	var confirmation string
	f.List = func(ctx context.Context, o metav1.ListOptions) (runtime.Object, error) {
		lost, confirmation = false, g.confirmation()
		pods, err := list(ctx, o)
		if last, _ := g.last(); err == nil && last.Lease != "" {
			stored, err := g.stored(ctx)
			if err != nil && !unserved(err) {
				return nil, err
			}
			lost = last.lostIn(stored)
		}
		return pods, err
	}
	f.Replace = func(revision string, items []runtime.Object) error {
		if err := g.admit(revision, lost || g.source.regressed(items), confirmation); err != nil {
			return err
		}
		return replace(revision, items)
	}
	return f
}

// admit decides about a list. lost is evidence of a rollback other than the list's revision.
func (g *rollbackGuard) admit(revision string, lost bool, confirmation string) error {
	listed, err := strconv.ParseUint(revision, 10, 64)
	if err != nil {
		return fmt.Errorf("resource version %q is not a number", revision)
	}
	acted := g.source.revisions.highest()
	g.mu.Lock()
	defer g.mu.Unlock()
	confirmed := g.useLocked(confirmation)
	restored := listed>>epochBits > acted>>epochBits // revisions.mayKill protects the pods then
	if !restored && (lost || listed < acted || g.state.Detected) {
		if !confirmed {
			// An older epoch can never overtake, and may be just one server that was left behind.
			g.state.Detected = g.state.Detected || listed>>epochBits == acted>>epochBits
			g.problems.Report(rolledBack)
			return errors.Join(errStale, g.saveLocked())
		}
		g.state.Checkpoint.Lease = ""
		g.source.rewind(listed)
	}
	if confirmed || g.state.Detected {
		kick(g.source.membership) // the next checkpoint saves the state; a full disk must not block lists
	}
	g.state.Detected = false
	g.problems.Clear(rolledBack.Type)
	return nil
}

// run writes checkpoints until one fails or ctx ends.
func (g *rollbackGuard) run(ctx context.Context) error {
	for {
		select {
		case <-g.source.membership:
		case <-ctx.Done():
			return nil
		}
		if err := g.advance(ctx); err != nil {
			kick(g.source.membership)
			if !unserved(err) { // a new node gets its Lease after some seconds
				return err
			}
		}
		pause(ctx, checkpointInterval)
	}
}

// advance writes the next checkpoint, unless that would hide a rollback.
func (g *rollbackGuard) advance(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	confirmation := g.confirmation()
	last, detected := g.last()
	next, err := g.stored(ctx)
	if err != nil || detected || last.lostIn(next) {
		return err
	}
	next.Count = max(next.Count, last.Count) + 1
	patch := fmt.Appendf(nil, `{"metadata":{"resourceVersion":%q,"annotations":{%q:"%d"}}}`, next.version, wire.AnnotationCheckpoint, next.Count)
	if _, err := g.lease(g.client.rest.Patch(types.MergePatchType)).Body(patch).DoRaw(ctx); err != nil {
		return fmt.Errorf("write the checkpoint to the node's Lease: %w", err)
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.state.Checkpoint = next
	if !g.state.Detected {
		g.useLocked(confirmation) // this node did not need it, and it must not count for the next rollback
	}
	return g.saveLocked()
}

// stored reads the checkpoint that the servers have.
func (g *rollbackGuard) stored(ctx context.Context) (checkpoint, error) {
	var lease metav1.PartialObjectMetadata
	data, err := g.lease(g.client.rest.Get()).DoRaw(ctx)
	if err == nil {
		err = json.Unmarshal(data, &lease)
	}
	if err != nil {
		return checkpoint{}, fmt.Errorf("read the node's Lease: %w", err)
	}
	count, _ := strconv.ParseUint(lease.Annotations[wire.AnnotationCheckpoint], 10, 63) // 0 before the first checkpoint
	revision, err := strconv.ParseUint(lease.ResourceVersion, 10, 64)
	return checkpoint{Lease: lease.UID, Epoch: revision >> epochBits, Count: count, version: lease.ResourceVersion}, err
}

func (g *rollbackGuard) lease(r *rest.Request) *rest.Request {
	return r.AbsPath("/apis/coordination.k8s.io/v1/namespaces", corev1.NamespaceNodeLease, "leases", g.node).SetHeader("Accept", runtime.ContentTypeJSON)
}

// rollbackConfirmation is the wire.AnnotationRollback of this machine's Node.
func (w *nodeWatch) rollbackConfirmation() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	if own := w.nodes[w.name]; own != nil {
		return own.Annotations[wire.AnnotationRollback]
	}
	return ""
}

// forgetVersions makes the workers accept the next version of their pods, however old it is.
func (m *podManager) forgetVersions() {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, w := range m.workers {
		w.mu.Lock()
		if w.pod != nil {
			w.pod = w.pod.DeepCopy()
			w.pod.ResourceVersion = "1"
		}
		w.mu.Unlock()
	}
}
